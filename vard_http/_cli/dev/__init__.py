"""Implements `vard-http dev`, which runs a local cluster and injects faults into it.

The command calls its members "nodes" (node1, node2, ...), and so does this package.

Start with session.py.
"""
