"""Serves the HTTP API as an aiohttp application, on a member's ports or mounted in a program.

Start with app.py, which has the handlers. router.py finds them, and exchange.py is what they get
from a server: from the member's listener (listener/), or from one of aiohttp's (mounted/).
"""
