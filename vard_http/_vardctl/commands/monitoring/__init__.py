"""Defines the commands that observe or measure a cluster.

Start with status.py.
"""
