"""Tests of vard_http/_undo."""
