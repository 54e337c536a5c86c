"""Declares the messages of etcd's v3 API and converts them to protobuf and JSON.

`messages` and `administration` declare each message once, as a class. `protobuf` and `jsonpb` are
the two general codecs. `tags` supports the hand-written encodings of stored values and events.

Start with messages.py.
"""
