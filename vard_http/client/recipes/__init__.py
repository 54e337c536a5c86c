"""Locks, elections, keepalives and mirrors, built on `KeyApi` so that both APIs have them."""
