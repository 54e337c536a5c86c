"""Tests of `vard-http resize`."""
