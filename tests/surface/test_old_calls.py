"""Checks the constants and the signatures of all modules, public or not, against each release."""

import ast
import inspect
import pkgutil

import pytest

from tests.releases import VERSIONS, unpack, version_key
from tests.surface.extract import attributes
from tests.surface.import_paths import ALL_PATHS_KEPT_SINCE, frozen_modules_in

ASSEMBLY_OF_0_7 = {
    "client.connections:IncomingResponse",
    "httpapi.scans:download_timeout_seconds",
    "net.http2_connection:Http2Connection.is_overloaded",
    "net.http2_connection:Http2Connection.postpone",
    "net.http2_exchange:ExchangeConnection.is_overloaded",
    "net.http2_exchange:ExchangeConnection.postpone",
    "peer.outbound:Peer.can_send",
    "peer.outbound:Peer.end_backoff",
    "replica.admission:Admission",
    "replica.full_disk:FullDiskHandler",
    "replica.leadership:Leadership",
    "replica.loop:RaftLoop",
    "replica.loop:RaftLoop.is_ready_leader",
    "replica.presence:Presence",
    "replica.proposals:Proposals",
    "replica.ready_handler:ReplicaReadyHandler",
    "replica.ready_handler:ReplicaReadyHandler.resume_install",
    "replica.reconfiguration:Reconfiguration",
    "replica.snapshotter:Snapshotter",
    "replica.writer:StorageWriter",
    "server.discovery.grpc_client:Channel",
    "server.discovery.service:DiscoveryClient",
    "server.proxy.forwarding:ProxyHandler",
    "storage.key_history:SqliteKeyHistory.share_limits",
    "storage.row_table:RowTable",
    "ui.peer_poller:MemberRequester",
    "ui.peer_poller:PeerPoller",
    "ui.routes:WebUi",
    "ui.routes:move_leader",
    "v2.on_v3.layout:Message",
    "v2.on_v3.upstream:UpstreamWatcher.write",
    "v3.mvcc.key_history:KeyHistory.share_limits",
    "v3.mvcc.key_index:KeyIndex",
    "v3.mvcc.readers:Reader",
    "v3.mvcc.revisions:Revisions.load",
    "v3.mvcc.store:MvccStore.check_txn",
    "v3.rpc.grpc_call:CallConnection.is_overloaded",
    "v3.rpc.grpc_call:CallConnection.postpone",
    "v3.rpc.slices:SliceScheduler",
    "v3.services.executor:RequestExecutor.propose_authorized",
    "v3.services.executor:RequestExecutor.respond",
    "v3.services.quota:SpaceQuota",
}
"""0.8.0 changed these. They connect the server's own parts, and a program has no use for them."""

Function = ast.FunctionDef | ast.AsyncFunctionDef


def accepts(function, old: ast.arguments):
    """Tries the shortest call, and the longest by position and by keyword."""
    if inspect.ismethod(function):
        function = function.__func__
    positional = [each.arg for each in (*old.posonlyargs, *old.args)]
    named = {each.arg: value for each, value in zip(old.kwonlyargs, old.kw_defaults, strict=True)}
    required = {name: None for name, default in named.items() if default is None}
    signature = inspect.signature(function)
    try:
        signature.bind(*positional[: len(positional) - len(old.defaults)], **required)
        signature.bind(*positional, **named)
        signature.bind(*old.posonlyargs, **{each.arg: None for each in old.args}, **named)
    except TypeError:
        return False
    return True


def has_method(kind, old: Function):
    """A method may have become an attribute that a constructor assigns."""
    if not hasattr(kind, old.name):
        return old.name in attributes(kind)
    method = getattr(kind, old.name)
    is_plain = all(ast.unparse(each) == "classmethod" for each in old.decorator_list)
    return not is_plain or not callable(method) or accepts(method, old.args)


def broken_names(module, source):
    for node in ast.parse(source).body:
        match node:
            case ast.AnnAssign(target=ast.Name(name)) if name[0] != "_":
                if not hasattr(module, name):
                    yield name
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) if name[0] != "_":
                if not node.decorator_list and not accepts(getattr(module, name), node.args):
                    yield name
            case ast.ClassDef(name) if name[0] != "_":
                for old in (each for each in node.body if isinstance(each, Function)):
                    is_public = old.name[0] != "_" or old.name == "__init__"
                    if is_public and not has_method(getattr(module, name), old):
                        yield f"{name}.{old.name}".removesuffix(".__init__")


@pytest.mark.parametrize(
    "version", [each for each in VERSIONS if version_key(each) >= ALL_PATHS_KEPT_SINCE]
)
def test_the_constants_exist_and_the_calls_are_accepted(version, tmp_path):
    broken = {
        f"{path.removeprefix('vard_http.')}:{name}"
        for path, file in frozen_modules_in(unpack(version, tmp_path)).items()
        for name in broken_names(pkgutil.resolve_name(f"{path}:"), file.read_bytes())
    }
    if version == "0.7.0":
        # Its constructor returns another class for these calls, which test_legacy.py makes.
        broken = {each for each in broken if ":BackupDirectory" not in each} - ASSEMBLY_OF_0_7
    assert not broken, "keep these working:\n" + "\n".join(sorted(broken))
