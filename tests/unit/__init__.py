"""The unit tests. Its folders mirror those of vard_http."""
