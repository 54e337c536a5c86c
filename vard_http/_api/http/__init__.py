"""Routes HTTP requests, and has the handlers that belong to neither v2 nor v3, such as /health.

_server/routes.py lists the routes. handler.py connects them to the member's listener, and
aiohttp_app/ makes an aiohttp application of them.

Start with routing.py.
"""
