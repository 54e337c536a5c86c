"""Tests of members whose data is lost, outdated or damaged."""
