"""This package counts what a request costs (calls, SQL statements, system calls), without
timing."""
