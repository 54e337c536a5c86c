"""The parts of `vard-http dev` without starting a cluster."""
