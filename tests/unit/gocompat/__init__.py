"""Tests vard_http.gocompat."""
