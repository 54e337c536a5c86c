"""Diagnoses a cluster from outside, for `vardctl check` and the web UI.

`poll.py` queries the members, `snapshot.py` holds the results, and `rules.py` turns them into
findings, whose texts are in `findings.toml`.

Start with poll.py.
"""
