"""Starts, stops and operates real servers."""
