"""Implements the program `vard-http`: its subcommands, and the start of a server.

Start with main.py.
"""
