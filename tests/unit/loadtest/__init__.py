"""These tests cover the benchmark tools in loadtest/."""
