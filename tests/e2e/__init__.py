"""Tests that use real servers in real time, as clients and operators do."""
