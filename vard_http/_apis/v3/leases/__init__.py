"""Renews and expires leases. Both happen on the leader, so other members forward to it.

The package may import the rest of `v3`, and what that may import. Start with lessor.py.
"""
