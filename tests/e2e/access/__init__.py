"""Tests of who may do what, in both APIs."""
