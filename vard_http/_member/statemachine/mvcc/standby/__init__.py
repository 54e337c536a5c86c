"""Defines and applies what a standby replicates. docs/internals/standby.md explains the design.

The package may import the rest of `mvcc`, and what that may import. Start with commands.py.
"""
