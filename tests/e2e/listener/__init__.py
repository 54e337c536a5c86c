"""Tests of the client ports and their limits."""
