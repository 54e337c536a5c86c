"""Detects members whose data has diverged, by comparing hashes."""
