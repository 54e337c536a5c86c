"""Tests how the server's configuration is loaded and validated."""
