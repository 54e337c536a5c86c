"""Tests of vard_http._api.http, which routes and serves the clients' HTTP requests."""
