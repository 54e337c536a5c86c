"""Counts the function calls, SQL statements and system calls of a request."""
