"""Tests the polling and the rules behind `vardctl check`."""
