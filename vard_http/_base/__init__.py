"""Holds what members, clients and commands share: settings, encodings, connections and utilities.

It imports no other layer. Start with config/model.py, which has a member's settings.
"""
