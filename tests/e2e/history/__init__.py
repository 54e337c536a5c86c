"""Tests of the key history and its purges."""
