"""Checks that no release removes a public name, import path, flag, route, RPC or metric.

Together these are the public surface. surface.txt records it for all releases, and may only grow.
"""
