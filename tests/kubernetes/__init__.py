"""This package runs real Kubernetes on three members (`make kubernetes`)."""
