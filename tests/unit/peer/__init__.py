"""Tests of vard_http.peer, the transport between members."""
