"""Routes HTTP requests, and has the handlers that belong to neither v2 nor v3, such as /health.

_server/routes.py lists the routes. handler.py serves them on the built-in listener, and
aiohttp_app/ through aiohttp.

Start with routing.py.
"""
