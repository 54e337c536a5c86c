"""Assembles and runs a process: a cluster member, a v2 proxy or a v2 gateway.

It may import `_features` and the layers below that, and reaches SQLite only through
`_member.storage`. Start with member.py.
"""
