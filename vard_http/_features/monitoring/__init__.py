"""What an operator learns about a cluster.

`reports` runs in a member and says what its clients do and what fills its store. `diagnosis` polls
the members from outside and finds problems.
"""
