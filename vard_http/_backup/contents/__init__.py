"""Shows what a member or a backup holds, for `vard-http inspect --log` and `--sqlite`.

Start with sources.py.
"""
