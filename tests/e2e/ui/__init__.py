"""The web UI, through its endpoints and in a real browser."""
