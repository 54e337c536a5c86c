"""The SQLite storage in vard_http/storage."""
