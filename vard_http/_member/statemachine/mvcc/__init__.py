"""The multi-version key-value store behind the v3 API.

It covers keys and their revisions, transactions, leases, watches, users and alarms. It does no I/O
and reads no clock: rows are persisted through the `Rows` protocol, and times come with the log.

Start with `apply` (the entry point for committed log entries), `store` (the request handlers) and
`revisions` (the MVCC core). Work that could block the event loop for long runs in bounded steps,
which the package calls slices. A row is the stored form of one change of one key.
"""
