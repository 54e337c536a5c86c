"""Checks that no documented Python name, command, flag, route, RPC or metric disappears unnoticed.

Together these are the public surface, and surface.txt records it. A name leaves that record only
together with its row in the changelog's table of removed names.
"""
