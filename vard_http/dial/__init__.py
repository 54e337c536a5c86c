"""Outgoing connections, for members and clients alike.

The Python client needs only the standard library, so importing this package loads nothing else.
"""
