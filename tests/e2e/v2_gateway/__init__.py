"""Tests of the v2 API on a v3 store."""
