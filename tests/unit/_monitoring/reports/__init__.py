"""The accounting, the usage scan and the decoder of Kubernetes objects."""
