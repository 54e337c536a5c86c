"""Unit tests of vard_http.resize."""
