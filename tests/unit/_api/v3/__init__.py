"""The unit tests of the v3 API."""
