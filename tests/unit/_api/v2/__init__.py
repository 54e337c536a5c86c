"""The v2 HTTP API: request parsing, passwords and authorization."""
