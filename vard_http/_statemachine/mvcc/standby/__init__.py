"""Defines and applies what a standby replicates. docs/internals/standby.md explains the design.

Start with commands.py.
"""
