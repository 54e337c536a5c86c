"""Tests of vard_http/_migration."""
