"""Checks the constants and the signatures of all modules, public or not, against each release."""

import ast
import inspect
import pkgutil
import re

import pytest

from loadtest.releases import VERSIONS, source_of, version_key
from tests.release.surface.extract import attributes
from tests.release.surface.import_paths import ALL_PATHS_KEPT_SINCE, frozen_modules_in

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

FIELDS_OF_0_7 = {
    "backup.etcd.messages:Header",
    "backup.etcd.messages:InternalRequest",
    "health.metrics:MemberMetrics",
    "net.http2_output:Stream",
    "peer.outbound:Peer",
    "server.proxy.endpoints:Upstreams",
    "v3.mvcc.permissions:LeaseAccess",
}
"""0.8.0 changed fields of these, and their positions since then are the ones that are kept."""

FIELDS_OF_0_10 = {"raft.progress:Progress"}
"""0.10.0 put three new fields before `snapshot`. test_legacy.py calls it in both orders."""

SMOKE_VERSIONS = {"0.10.0", VERSIONS[-1]}
"""0.10.0 was the last release without private folders, so it has frozen the most names."""

STRUCT_BASES = ("msgspec.Struct", "Struct", "Message")

Function = ast.FunctionDef | ast.AsyncFunctionDef


def positional_parameters(function):
    parameters = inspect.signature(function).parameters.values()
    return [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]


def is_struct(old: ast.ClassDef, classes):
    return any(
        is_struct(classes[base], classes) if base in classes else base in STRUCT_BASES
        for base in map(ast.unparse, old.bases)
    )


def positional_fields(old: ast.ClassDef, classes):
    """Lists the positional parameters of a dataclass, a struct or a named tuple.

    Their constructors are generated, so the source has only the fields. `classes` has the
    definitions in the same module by name, and provides the inherited fields.
    """
    header = ", ".join(map(ast.unparse, (*old.decorator_list, *old.bases, *old.keywords)))
    bases = [classes[name] for name in map(ast.unparse, old.bases) if name in classes]
    names = [name for base in bases for name in positional_fields(base, classes)]
    # Of the three kinds, only a struct makes fields of the annotations in a subclass.
    adds_fields = is_struct(old, classes) or re.search(r"\b(dataclass|NamedTuple)\b", header)
    if not adds_fields or "kw_only=True" in header:
        return names
    for field in (each for each in old.body if isinstance(each, ast.AnnAssign)):
        declaration = ast.unparse(field)
        if "KW_ONLY" in declaration:
            break
        is_parameter = not re.search(r"ClassVar|init=False|kw_only=True", declaration)
        if is_parameter and field.target.id not in names:
            names.append(field.target.id)
    return names


def keeps_fields(kind, old_fields):
    """A private field may change, unless that moves a public one."""
    public = {position: name for position, name in enumerate(old_fields) if name[0] != "_"}
    return not public or public.items() <= set(enumerate(positional_parameters(kind)))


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
    # A new parameter before an old one would accept the call, and change its meaning.
    positions = {name: at for at, name in enumerate(positional_parameters(function))}
    return all(positions.get(name, at) == at for at, name in enumerate(positional))


def has_method(kind, old: Function):
    """A method may have become an attribute that a constructor assigns."""
    if not hasattr(kind, old.name):
        return old.name in attributes(kind)
    method = getattr(kind, old.name)
    is_plain = all(ast.unparse(each) == "classmethod" for each in old.decorator_list)
    return not is_plain or not callable(method) or accepts(method, old.args)


def broken_names(module, source):
    nodes = ast.parse(source).body
    classes = {node.name: node for node in nodes if isinstance(node, ast.ClassDef)}
    for node in nodes:
        match node:
            case ast.AnnAssign(target=ast.Name(name)) if name[0] != "_":
                if not hasattr(module, name):
                    yield name
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) if name[0] != "_":
                if not node.decorator_list and not accepts(getattr(module, name), node.args):
                    yield name
            case ast.ClassDef(name) if name[0] != "_":
                if not keeps_fields(getattr(module, name), positional_fields(node, classes)):
                    yield name
                for old in (each for each in node.body if isinstance(each, Function)):
                    is_public = old.name[0] != "_" or old.name == "__init__"
                    if is_public and not has_method(getattr(module, name), old):
                        yield f"{name}.{old.name}".removesuffix(".__init__")


@pytest.mark.parametrize(
    "version",
    [
        pytest.param(each, marks=pytest.mark.smoke if each in SMOKE_VERSIONS else pytest.mark.ci)
        for each in VERSIONS
        if version_key(each) >= ALL_PATHS_KEPT_SINCE
    ],
)
def test_the_constants_exist_and_the_calls_are_accepted(version):
    broken = {
        f"{path.removeprefix('vard_http.')}:{name}"
        for path, file in frozen_modules_in(source_of(version)).items()
        for name in broken_names(pkgutil.resolve_name(f"{path}:"), file.read_bytes())
    }
    if version == "0.7.0":
        # Their constructors return other classes for these calls, which test_legacy.py makes.
        broken = {each for each in broken if not re.search(":Backup(Directory|File)", each)}
        broken -= ASSEMBLY_OF_0_7 | FIELDS_OF_0_7
    if version == "0.10.0":
        broken -= FIELDS_OF_0_10
    assert not broken, "keep these working:\n" + "\n".join(sorted(broken))
