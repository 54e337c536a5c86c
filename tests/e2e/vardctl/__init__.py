"""Tests vardctl, mostly against real members."""
