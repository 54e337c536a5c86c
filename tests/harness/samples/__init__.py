"""Builds or lists the keys, values, requests and files that tests use as input."""
