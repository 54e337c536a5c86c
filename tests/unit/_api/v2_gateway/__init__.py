"""The v2 API on top of a v3 store."""
