"""These tests cover the parts of `vard-http dev` without starting a cluster."""
