"""Tests vard_http.httpapi."""
