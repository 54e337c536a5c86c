"""Renewal and expiry of leases. Both happen on the leader, so other members forward to it."""
