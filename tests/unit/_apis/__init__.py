"""Tests of vard_http/_apis."""
