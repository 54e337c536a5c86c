"""The HTTP application: routing, and the endpoints that belong to neither v2 nor v3."""
