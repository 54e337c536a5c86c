"""Stores v3's users and roles, and checks their permissions.

The package may import the rest of `mvcc`, and what that may import. Start with auth_store.py.
"""
