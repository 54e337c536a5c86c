"""Holds what exists only for programs that were written against an earlier release.

It may import every layer. Other code only installs the finder in moved.py, which is the file to
read first.
"""
