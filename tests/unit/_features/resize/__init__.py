"""Unit tests of vard_http._features.resize."""
