"""Ports Verdi Raft's handlers literally, and replays recordings of the originals.

The source is Raft.v of uwplse/verdi-raft at commit a3375e8. After every step of a recording,
replay.py compares every field of the state, the responses and the packets.
"""
