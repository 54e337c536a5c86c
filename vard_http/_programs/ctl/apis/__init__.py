"""The interfaces through which a command works with either API. v2/ and v3/ implement them."""
