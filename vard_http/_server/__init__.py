"""Assembles and runs a process: a cluster member, a v2 proxy or a v2 gateway.

Start with member.py.
"""
