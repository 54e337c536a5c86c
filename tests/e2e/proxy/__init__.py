"""Tests of the v2 proxy."""
