"""Reads what is intact in a data directory that a start rejects, without changing it.

pages.py combines the main file with its WAL, and records.py finds the table rows in those pages.
rebuild.py copies them into a new database, from which remains.py takes what passes its checksums.

Start with remains.py.
"""
