"""Sends events to watchers, which belong to one member and are not replicated.

Start with watch_hub.py.
"""
