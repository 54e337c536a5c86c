"""Tests of vard_http/_history."""
