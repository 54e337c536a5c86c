"""The Python client for the v3 API, `vard_http.client.v3`."""
