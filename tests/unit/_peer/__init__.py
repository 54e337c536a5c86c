"""Tests of vard_http._peer, the transport between members."""
