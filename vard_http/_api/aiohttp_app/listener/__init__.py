"""Serves the application on the member's listener, which takes the place of aiohttp's server.

That server speaks no HTTP/2 and so no gRPC, rejects requests that etcd accepts, and takes three
times as long. Start with handler.py.
"""
