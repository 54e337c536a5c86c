"""Gets a call to a member: endpoints, failover, credentials and connections.

Start with exchange.py.
"""
