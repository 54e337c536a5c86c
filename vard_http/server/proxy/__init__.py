"""This package implements etcd's v2 proxy, which forwards requests to members (v2 contract 17).

`main` runs the process, `endpoints` tracks the members, and `forwarding` handles each request.
"""
