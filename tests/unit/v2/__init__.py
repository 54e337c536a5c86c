"""These tests cover the v2 store, the v2 HTTP API, and the v2 API on top of v3 keys."""
