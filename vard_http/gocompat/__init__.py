"""Reproduces how Go's standard library parses and formats values, where etcd's users see it."""
