"""Tests of vardctl with the v3 API, against vard_http and against etcd."""
