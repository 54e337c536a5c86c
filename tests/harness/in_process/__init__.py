"""Runs single components without a server, with fakes for what surrounds them."""
