"""These are the unit tests of the v3 API."""
