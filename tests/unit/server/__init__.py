"""These tests cover the process-level parts of a member and a proxy."""
