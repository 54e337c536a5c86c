"""Routes the HTTP requests of clients, and serves the endpoints that are neither v2 nor v3."""
