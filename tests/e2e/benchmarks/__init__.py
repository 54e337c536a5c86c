"""Tests that run the benchmarks' load generators briefly. They check no speed."""
