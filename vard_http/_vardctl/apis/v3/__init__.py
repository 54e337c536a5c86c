"""Implements the interfaces of vardctl's commands with the v3 API.

Start with keyspace.py.
"""
