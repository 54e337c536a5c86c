"""The Python client, `vard_http.client`, against vard_http and etcd."""
