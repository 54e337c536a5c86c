"""Tests of vard_http/_features."""
