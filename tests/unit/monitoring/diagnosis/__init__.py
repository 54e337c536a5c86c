"""This package tests the polling and the rules behind `vardctl check`."""
