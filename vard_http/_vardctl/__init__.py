"""Implements `vardctl`, the command-line client.

It has all v2 commands of etcdctl, with the same output, and some commands of its own. `main.py`
lists the commands and the module that defines each one.

Start with main.py.
"""
