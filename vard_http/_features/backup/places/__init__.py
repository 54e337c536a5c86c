"""Stores backup files in a place: a directory, or a prefix in an S3 bucket.

Everything here blocks, so a member calls it in a thread.

It may import the rest of `backup`, and what that package may. Start with place.py.
"""
