"""This package implements the v3 services: KV, Watch, Lease, Auth, Cluster and the others."""
