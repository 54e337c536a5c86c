"""This package implements etcd's v2 API.

`store` is the replicated tree of keys, `api` serves it over HTTP, and `on_v3` serves the same API
from the keys of a v3 store.
"""
