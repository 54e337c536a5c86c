"""These tests cover the accounting, the usage scan and the decoder of Kubernetes objects."""
