"""Tests of vard_http.httpapi, which routes and serves the clients' HTTP requests."""
