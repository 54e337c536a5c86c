"""Implements the interfaces of vardctl's commands with the v2 API.

Start with keyspace.py.
"""
