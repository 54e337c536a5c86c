"""These tests run `vard-http dev` as a real process."""
