"""Tests vard_http.net.tls."""
