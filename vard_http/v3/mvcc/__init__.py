"""The store of the v3 API: keys by revision, transactions, leases, watches; pure."""
