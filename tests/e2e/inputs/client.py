"""A client of one member that accepts any rejection, but no internal error."""

import base64
import json
import re

import grpc

from tests.e2e.inputs.catalog import MAY_BLOCK
from tests.e2e.inputs.values import text
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.wire import Incoming, ReadTimeout
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf import administration as pb
from vard_http._protobuf.protobuf import encode

PASSWORD = "password"

GIVE_UP_SECONDS = 0.05
"""A call that may wait forever is cancelled after this long. No assertion depends on it."""


class Client(Rpc):
    """Logs in as `user` if that is possible, and is anonymous otherwise."""

    def __init__(self, server, user=b"root"):
        super().__init__(server)
        self.server = server
        self._user = user
        self.log_in()

    def log_in(self):
        self.metadata = ()
        request = pb.AuthenticateRequest(name=text(self._user), password=PASSWORD)
        try:
            token = self.call("Auth/Authenticate", request, pb.AuthenticateResponse).token
        except grpc.RpcError as error:
            check_status(error, "Authenticate")
        else:
            self.metadata = (("token", token),)

    def do(self, method, request):
        """Makes a call that must succeed."""
        self.start(method, request).result()

    def attempt(self, path, *requests):
        """Makes a call of any kind, and returns its encoded responses."""
        timeout = GIVE_UP_SECONDS if path in MAY_BLOCK else TIMEOUT_SECONDS
        call = self.channel.stream_stream(path)
        try:
            return list(call(map(encode, requests), timeout, self.metadata))
        except grpc.RpcError as error:
            has_hung = error.code() == grpc.StatusCode.DEADLINE_EXCEEDED
            assert path in MAY_BLOCK or not has_hung, f"{path} did not respond"
            check_status(error, f"{path} {requests!r:.1000}")
            return []

    def http(self, request):
        """Returns the response, or None if the request may block and does."""
        headers = {"Host": "127.0.0.1", "Content-Length": len(request.body)}
        if self.metadata and re.match(r"(/ui)?/(v3|vard/(?!backup|history/))", request.target):
            headers["Authorization"] = self.metadata[0][1]
        elif "/v3" not in request.target:
            credentials = base64.b64encode(self._user + b":" + PASSWORD.encode())
            headers["Authorization"] = f"Basic {credentials.decode()}"
        lines = [f"{name}: {value}" for name, value in (headers | request.headers).items()]
        head = "\r\n".join([f"{request.method} {request.target} HTTP/1.1", *lines, "", ""])
        with self.server.connect() as connection:
            # As in etcd, a connection is closed if its first request line exceeds 4 KiB.
            connection.request("GET", "/version")
            connection.send(head.encode(errors="surrogateescape") + request.body)
            try:
                timeout = GIVE_UP_SECONDS if request.may_block else TIMEOUT_SECONDS
                response = Incoming(connection, request.method).wait_end(timeout)
            except ReadTimeout:
                assert request.may_block, f"no response to {request!r:.1000}"
                return None
        is_failure = response.status == 500 and not _is_rejection(request, response.body)
        assert not is_failure, f"{request!r:.1000} got {response.body[:300]}"
        if response.head.get("Content-Type") == "application/json" and not request.may_block:
            json.loads(response.body or b"{}")
        return response


def check_status(error, what):
    assert error.code() != grpc.StatusCode.INTERNAL, f"{what}: {error.details()}"


def _is_rejection(request, body):
    """Returns whether etcd reports this rejection with the status 500 too."""
    if request.target.startswith("/v2/members"):
        return body.startswith(b'{"message"')
    # These are gRPC's codes Unknown and DataLoss, and v2's "Raft Internal Error".
    return bool(re.search(rb'code": ?(2|15)\b|"errorCode":300', body))
