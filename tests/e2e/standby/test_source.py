import asyncio
from contextlib import asynccontextmanager

import pytest

from vard_http._dial.grpc import CallFailed, Code
from vard_http._protobuf import messages as pb
from vard_http._standby.source import SourceConnection


class UpgradingSource:
    """Its URLs are its members' versions. It also stands in for the channel to one of them."""

    user = ""

    def __init__(self, versions, cluster_version, url=None):
        self.tokens = {}
        self._versions = versions
        self._cluster_version = cluster_version
        self._url = url

    @asynccontextmanager
    async def connect(self, url):
        if url == "down":
            raise CallFailed(Code.UNAVAILABLE, "connection refused")
        yield SourceConnection(
            self, url, UpgradingSource(self._versions, self._cluster_version, url)
        )

    async def get(self, url, path):
        if self._cluster_version is None:
            raise ConnectionResetError
        return 200, f'{{"etcdserver":"{url}","etcdcluster":"{self._cluster_version}"}}'.encode()

    async def call(self, path, request, response, **_):
        if response is pb.StatusResponse:
            header = pb.ResponseHeader(member_id=self._versions.index(self._url) + 1)
            return response(header=header, version=self._url)
        if response is pb.MemberListResponse:
            members = [
                pb.Member(ID=id, clientURLs=[url]) for id, url in enumerate(self._versions, 1)
            ]
            return response(members=members)
        return response()


@pytest.mark.parametrize(
    ("other", "cluster_version", "is_sent"),
    [
        ("3.4.23", "3.4.0", False),
        ("3.4.23", "not_decided", False),
        ("3.4.23", None, False),
        ("down", None, False),
        ("down", "3.5.0", True),
        ("3.5.9", None, True),
    ],
)
def test_auth_status_never_enters_the_log_of_etcd_3_4(other, cluster_version, is_sent):
    async def ask():
        source = UpgradingSource(["3.5.1", other], cluster_version)
        async with source.connect("3.5.1") as connection:
            return await connection.auth_status()

    assert (asyncio.run(ask()) is not None) == is_sent
