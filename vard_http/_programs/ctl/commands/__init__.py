"""Has a module for each command or group. `main.SECTIONS` lists them and imports them on demand.

It may import the rest of `ctl`, and what that package may. Start with data/keys.py.
"""
