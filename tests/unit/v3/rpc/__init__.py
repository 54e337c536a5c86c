"""These tests cover the v3 transports: gRPC and the JSON gateway."""
