"""These tests check what is shipped beside the code: distributions, docs and deployment files."""
