"""Serves the GET of a directory, within the clients' budget of memory.

`service` decides which listings start, share a result or wait, and which reader is disconnected.
`result` holds one rendered listing for its readers, and `queue` gives the results turns to render.
"""
