"""Clients of each protocol, and of the command line and the web UI."""
