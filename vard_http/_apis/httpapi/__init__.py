"""Serves the HTTP API, with aiohttp (app.py) or the built-in listener (handler.py).

server/routes.py lists the routes of both. Here are also the handlers that belong to neither
v2 nor v3, such as those of /health, /metrics and /vard/.
"""
