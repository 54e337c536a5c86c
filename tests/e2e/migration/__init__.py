"""Tests of imports, moves and snapshots between etcd and vard_http."""
