"""Carries v3 RPCs over gRPC and over the JSON gateway.

Both transports present an RPC to the services through the interfaces in `calls`. Nothing here
imports `vard_http._apis.v3.services`.

The package may import what `v3` may import. Start with calls.py.
"""
