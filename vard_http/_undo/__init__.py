"""Decides what an undo writes, for `vardctl undo` and the web UI alike. It is pure.

moments.py finds the state that a time stands for, and plan.py the writes that lead back to it.
"""
