"""Tests of vard_http.gocompat, which parses and formats values as Go does."""
