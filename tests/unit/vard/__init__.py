"""These tests cover the server side of vard's wire protocol."""
