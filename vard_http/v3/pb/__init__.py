"""etcd's v3 messages: declared once, as protobuf and as JSON."""
