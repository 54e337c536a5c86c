"""Calls a server's v3 API over gRPC, with grpcio as the client."""

from tests.harness.clients.channels import open_channel
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf.protobuf import decode, encode


class Rpc:
    """One gRPC connection. Failed calls raise grpc.RpcError."""

    def __init__(self, server, token=""):
        self.channel = open_channel(server.port)
        self.metadata = (("token", token),) if token else ()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.channel.close()

    def start(self, method, request):
        """Begin a call of a method such as "KV/Put"; return a future of its encoded response."""
        call = self.channel.unary_unary(f"/etcdserverpb.{method}")
        return call.future(encode(request), 5 * TIMEOUT_SECONDS, self.metadata, wait_for_ready=True)

    def call(self, method, request, response_type):
        return decode(response_type, self.start(method, request).result())
