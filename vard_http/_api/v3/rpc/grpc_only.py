"""Serves ports that carry nothing but gRPC, because HTTP has ports of its own."""

from typing import NoReturn

from vard_http._listener import BrokenBody, Cors, Head, RequestHandler, ResponseWriter
from vard_http._listener.handler import Http2Factory
from vard_http._listener.http1 import Hangup


class GrpcOnlyHandler(RequestHandler):
    """Hands HTTP/2 connections to `grpc_factory`. As in etcd, HTTP requests get no response."""

    def __init__(self, grpc_factory: Http2Factory) -> None:
        super().__init__(Cors(()), http2_factory=grpc_factory)

    def find_route(self, head: Head, *, secure: bool) -> NoReturn:
        raise Hangup

    def body_limit(self, head: Head, route: object) -> int:
        return 0

    def serve(
        self, head: Head, route: object, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        raise AssertionError("no request has a route")
