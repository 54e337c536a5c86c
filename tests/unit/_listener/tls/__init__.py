"""Tests of vard_http._listener.tls: certificates, handshakes and TLS listeners."""
