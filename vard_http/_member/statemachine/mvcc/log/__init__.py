"""The commands of the Raft log, and how they are applied.

All members must apply an entry alike, whatever their version. What a released kind of command does
is therefore a format, and a change needs a new kind.
"""
