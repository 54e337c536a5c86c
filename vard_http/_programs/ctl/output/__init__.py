"""Prints and prompts. Text from a cluster is escaped before it reaches a terminal.

It may import the rest of `ctl`, and what that package may. Start with console.py.
"""
