"""Implements `vardctl`, the command-line client.

It has all v2 commands of etcdctl, with the same output, and some commands of its own. `main.py`
lists the commands and the module that defines each one.

It may import `deploy`, `dev` and the layers below `_programs`, but not directly what runs a member:
`_server`, `_member`, `raft`, `_apis.httpapi`, `_apis.v2` and `_base.config`. Start with main.py.
"""
