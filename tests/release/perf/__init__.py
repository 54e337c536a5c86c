"""Counts what a request costs instead of timing it; see docs/internals/request-cost.md."""
