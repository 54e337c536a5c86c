"""These tests cover vard_http.gocompat, which parses and formats values as Go does."""
