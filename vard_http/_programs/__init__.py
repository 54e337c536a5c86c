"""Holds the commands `vard-http` and `vardctl`.

It may import every layer but `_compat`. Start with cli.py for `vard-http`, and with ctl/main.py for
`vardctl`.
"""
