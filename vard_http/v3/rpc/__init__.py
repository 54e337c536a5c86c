"""This package carries v3 calls over gRPC and over the JSON gateway."""
