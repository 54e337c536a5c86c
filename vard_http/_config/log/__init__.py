"""Puts the logging flags into effect. Components log through `util.logger`.

Start with setup.py.
"""
