"""Detects members whose data has diverged, by comparing hashes.

The package may import the rest of `v3`, and what that may import. Start with hash_check.py.
"""
