"""Tests of vard_http.net.tls: certificates, handshakes and TLS listeners."""
