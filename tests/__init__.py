"""This package holds all tests of vard_http, and the tools that they share."""
