"""Tests of vard_http._gocompat, which parses and formats values as Go does."""
