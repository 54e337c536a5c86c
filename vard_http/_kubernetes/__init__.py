"""Understands what a Kubernetes API server stores. It never talks to one, nor to the store.

`decoding`, `display` and `managers` make a value readable. `undelete` and `export` work on the
`objects` of a namespace. _protobuf/kubernetes.py only names the object in a value, which is far
cheaper.

Start with objects.py.
"""
