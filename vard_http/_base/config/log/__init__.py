"""Puts the logging flags into effect. Components log through `util.logger`.

The package may import structlog (only in setup.py), the rest of `config`, and what that may import.
Start with setup.py.
"""
