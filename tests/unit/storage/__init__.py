"""These tests cover the SQLite storage in vard_http/storage."""
