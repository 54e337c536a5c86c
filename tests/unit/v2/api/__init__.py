"""Tests vard_http.v2.api."""
