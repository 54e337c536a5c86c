"""Stores backup files in a place: a directory, or a prefix in an S3 bucket.

Everything here blocks, so a member calls it in a thread.

Start with place.py.
"""
