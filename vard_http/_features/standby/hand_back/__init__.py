"""Moves a cluster to etcd. It runs in `vardctl`; docs/internals/standby.md explains the steps.

It may import the rest of `standby`, and what that package may. Start with move.py.
"""
