"""This package parses and formats JSON, numbers and times exactly as Go does, since etcd does."""
