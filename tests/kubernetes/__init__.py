"""Real Kubernetes on three members, under faults: `make kubernetes`."""
