"""Tests of vard_http/_member."""
