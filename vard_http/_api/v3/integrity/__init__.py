"""Detects members whose data has diverged, by comparing hashes.

Start with hash_check.py.
"""
