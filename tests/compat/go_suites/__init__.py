"""This package runs etcd's own Go integration tests against server processes."""
