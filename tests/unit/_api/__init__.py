"""Tests of vard_http/_api."""
