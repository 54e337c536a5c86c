"""Tests of vard_http._member.peer, the transport between members."""
