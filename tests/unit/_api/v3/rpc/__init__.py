"""The v3 transports: gRPC and the JSON gateway."""
