"""Has a module for each command or group. `main.SECTIONS` lists them and imports them on demand.

Start with data/keys.py.
"""
