"""This package benchmarks vard_http against a real etcd.

compare.py runs the cases in cases/ on both servers, and report.py formats the results. bench.py
reproduces the benchmark of the original vard, and locustfile.py simulates realistic users. Start
with `python -m loadtest --help`; docs/benchmarks.md describes the method.
"""
