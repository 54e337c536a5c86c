"""Runs etcd's own Go integration tests against server processes."""
