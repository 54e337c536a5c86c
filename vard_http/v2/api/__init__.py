"""This package serves the v2 API over HTTP: /v2/keys, /v2/auth and /v2/members."""
