"""Tests of vard_http/_kubernetes."""
