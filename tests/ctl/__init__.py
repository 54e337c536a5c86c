"""This package tests vardctl, mostly against real members."""
