"""Holds helpers that any layer may import. They know nothing of Raft, etcd or HTTP.

The package may import no other package of the project. Start with logger.py.
"""
