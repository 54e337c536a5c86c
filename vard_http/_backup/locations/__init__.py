"""Stores backup files in a location: a directory, or a prefix in an S3 bucket.

Everything here blocks, so a member calls it in a thread.

Start with location.py.
"""
