"""These tests cover how a new cluster discovers its members."""
