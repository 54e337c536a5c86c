"""Stores v3's users and roles, and checks their permissions.

Start with auth_store.py.
"""
