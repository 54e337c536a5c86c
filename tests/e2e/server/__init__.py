"""Tests of a member's start and its log."""
