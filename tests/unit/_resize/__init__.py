"""Unit tests of vard_http._resize."""
