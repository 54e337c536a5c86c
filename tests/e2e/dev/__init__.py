"""Tests that run `vard-http dev` as a real process."""
