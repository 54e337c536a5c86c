"""Tests of vard_http/_programs."""
