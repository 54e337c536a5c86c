"""Answers queries of the key history, plans undos, and purges old values.

The state machine records the history (_statemachine/key_history.py), and _storage/ keeps it.

Start with endpoint.py.
"""
