"""Fails the n-th file operation of each phase of a member's life, for every n.

phases.py has the work, and sweep.py the faults and what must hold afterwards.
"""
