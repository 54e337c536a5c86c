"""Defines the commands that administer members, users and storage.

Start with members.py.
"""
