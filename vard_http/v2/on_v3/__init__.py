"""etcd's v2 API on the keys of an etcd v3 store."""
