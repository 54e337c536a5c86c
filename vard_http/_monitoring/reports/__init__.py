"""Serves an operator's reports: usage, traffic, slow requests, watchers and search.

endpoints.py has the HTTP handlers, and messages.py the requests and responses, which `vardctl`
shares. docs/guides/monitoring.md describes them for users.

Start with endpoints.py.
"""
