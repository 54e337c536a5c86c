"""Defines v3's commands in the Raft log, and applies them.

All members must apply an entry alike, whatever their version. What a released kind of command does
is therefore a format, and a change needs a new kind.

Start with apply.py.
"""
