"""Tests of vard_http/_base."""
