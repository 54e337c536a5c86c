"""These tests cover backup, restore and import without running servers."""
