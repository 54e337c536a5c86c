"""Tests that run real etcd clients against vard_http, mostly side by side with etcd."""
