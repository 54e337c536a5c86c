"""Tells an operator how a cluster is doing.

`reports` runs in a member and says what its clients do and what fills its store. `diagnosis` polls
the members from outside and finds problems.

Start with diagnosis/poll.py or reports/endpoints.py.
"""
