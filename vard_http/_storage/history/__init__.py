"""Stores v2's key history in SQLite: which key changed, when, and by which client.

_statemachine/key_history.py defines the records and the interface. buffer.py collects new changes
in memory, and tables.py keeps them on disk.

Start with store.py.
"""
