"""Tests of vard_http._base.gocompat, which parses and formats values as Go does."""
