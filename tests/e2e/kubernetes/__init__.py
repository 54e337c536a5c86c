"""Runs real Kubernetes on three members (`make kubernetes`)."""
