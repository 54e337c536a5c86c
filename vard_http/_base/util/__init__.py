"""Helpers that any package may import. They know nothing of Raft, etcd or HTTP."""
