"""Implements the multi-version key-value store behind the v3 API.

It covers keys and their revisions, transactions, leases, watches, users and alarms. It does no I/O
and reads no clock: rows are persisted through the `Rows` protocol, and times come with the log.

Start with log/apply.py (the entry point for committed log entries), store.py (the request handlers)
and keys/revisions.py (the MVCC core). Work that could block the event loop for long runs in bounded
steps, which the package calls slices. A row is the stored form of one change of one key.
"""
