"""Tests of vard_http._member.net.tls: certificates, handshakes and TLS listeners."""
