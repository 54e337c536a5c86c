"""Implements `vard-http dev`, which runs a local cluster and injects faults into it.

The command calls its members "nodes" (node1, node2, ...), and so does this package.

It may import `embed`, `httpapi`, `_server` and the layers below those, but nothing else in
`_programs`. Start with session.py.
"""
