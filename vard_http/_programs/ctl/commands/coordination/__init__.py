"""Commands for locks, elections and leases."""
