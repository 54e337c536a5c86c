"""This package runs real Kubernetes on three members and injects faults (`make kubernetes`)."""
