"""Tests of v2's, v3's and vard's requests on real members."""
