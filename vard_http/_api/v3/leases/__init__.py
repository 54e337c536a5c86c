"""Renews and expires leases. Both happen on the leader, so other members forward to it.

Start with lessor.py.
"""
