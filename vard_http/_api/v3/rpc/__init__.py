"""Carries v3 RPCs over gRPC and over the JSON gateway.

Both transports present an RPC to the services through the interfaces in `calls`. Nothing here
imports `vard_http._api.v3.services`.

Start with calls.py.
"""
