"""Holds helpers that any layer may import. They know nothing of Raft, etcd or HTTP.

Start with logger.py.
"""
