"""Tests vard_http.net."""
