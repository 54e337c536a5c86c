"""Moves a cluster to etcd. It runs in `vardctl`; docs/internals/standby.md explains the steps.

Start with move.py.
"""
