"""Tests of vard_http._apis.httpapi, which routes and serves the clients' HTTP requests."""
