"""Tests of backup, restore and import without running servers."""
