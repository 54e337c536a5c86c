"""Derives the blocking and the async interface from one asyncio implementation.

Start with methods.py.
"""
