"""Tests that run members as real processes on 127.0.0.1, and use them as clients and operators do.

They must pass on an overloaded machine, so none of them puts an upper bound on wall time. A test
that needs the leader to stay the same uses `clusters.stable_cluster`. A test that causes elections
retries its writes.
"""
