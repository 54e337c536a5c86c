"""Keeps the functions and classes of earlier releases that the project itself no longer uses.

moved.py provides them under their old paths, and nothing else imports them.

The package may import `_programs` and every layer below that. Start with ../moved.py.
"""
