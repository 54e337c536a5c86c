"""The SQLite storage in vard_http/_storage."""
