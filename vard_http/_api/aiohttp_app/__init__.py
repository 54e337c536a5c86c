"""Serves the HTTP API as an aiohttp application, on a member's ports or mounted in a program.

Start with app.py.
"""
