"""Continuous backups, buckets and encryption, on running members."""
