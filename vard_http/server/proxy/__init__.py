"""etcd's v2 proxy: no member, but forwards requests to those that are (contract 17)."""
