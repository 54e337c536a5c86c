"""Derives the blocking and the async interface from one asyncio implementation.

The package may import the rest of `client`, and `_base`. Start with methods.py.
"""
