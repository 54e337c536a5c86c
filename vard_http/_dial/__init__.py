"""Makes outgoing connections, for members and clients alike: dialing, TLS, HTTP/1.1 and gRPC.

The Python client imports no library but h11, so only `grpc` may import another one at its top.

Start with dialing.py.
"""
