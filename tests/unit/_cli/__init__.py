"""Tests of vard_http/_cli."""
