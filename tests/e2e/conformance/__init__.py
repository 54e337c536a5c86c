"""Compares vard_http with etcd, by replaying recorded exchanges and by differential testing."""
