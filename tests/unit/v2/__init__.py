"""These tests cover the v2 HTTP API: request parsing, passwords and authorization."""
