"""Diagnoses a cluster from outside, for `vardctl check` and the web UI.

`poll.py` queries the members, `snapshot.py` holds the results, and `rules.py` turns them into
findings, whose texts are in `findings.toml`.

It may import the rest of `monitoring`, and what that package may. Start with poll.py.
"""
