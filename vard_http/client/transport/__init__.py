"""Gets a call to a member: endpoints, failover, credentials and connections.

The package may import the rest of `client`, and `_base`. Start with exchange.py.
"""
