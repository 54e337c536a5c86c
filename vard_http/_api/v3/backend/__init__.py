"""Gives the services authorization, proposals, linearizable reads and background work.

Start with backend.py.
"""
