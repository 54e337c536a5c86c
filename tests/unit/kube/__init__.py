"""Tests of vard_http/kube."""
