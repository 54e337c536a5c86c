"""Makes outgoing connections, for members and clients alike: dialing, TLS, HTTP/1.1 and gRPC.

The Python client needs only the standard library, so nothing outside `grpc` may import more.

Start with dialing.py.
"""
