"""Handles the calls of the v3 API, with one module for each gRPC service.

A call passes `interceptors`, reaches the handler that `declaration.Rpc` has bound to it, and goes
on through `v3.backend`.

Start with kv.py.
"""
