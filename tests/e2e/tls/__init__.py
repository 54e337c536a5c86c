"""Tests of TLS and client certificates."""
