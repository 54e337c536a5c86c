"""Prints and prompts. Text from a cluster is escaped before it reaches a terminal.

Start with console.py.
"""
