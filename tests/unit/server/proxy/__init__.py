"""These tests cover the parts of the v2 proxy."""
