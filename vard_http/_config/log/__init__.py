"""Puts the logging flags into effect. Components log through _util/logger.py.

Start with setup.py.
"""
