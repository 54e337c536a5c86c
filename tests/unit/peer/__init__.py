"""These tests cover vard_http.peer, the transport between members."""
