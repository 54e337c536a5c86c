"""Benchmarks vard_http against a real etcd.

compare.py runs the groups of rows in cases/ on the servers in turns, pairs.py computes the ratios,
and report.py formats the results. The v3 load comes from the Go program in workloads/, the v2 load
from wrk, and simulated users from Locust. cluster.py starts the members for all of them, through
processes.py, which the tests use too. sizing.py grows one member to gigabytes, and bench.py
reproduces the benchmark of the original vard. Start with `python -m loadtest --help`;
docs/benchmarks/method.md has the method.
"""
