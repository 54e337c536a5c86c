"""Copies the v3 users and roles of one running server into another over HTTP.

The Auth API never returns passwords. Their hashes are in the database snapshot, which the role root
may download, so the snapshot is read whenever users have to be created.
"""

import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._migration.v3_server import V3Server
from vard_http._protobuf.administration import User
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._util.formatting import pluralize, pluralize_all, summarize_paths
from vard_http._util.randomness import secure_rng
from vard_http.client.v3 import Refused

MAX_PASSES: Final = 10

type Grants = Mapping[tuple[str, str], frozenset[tuple[str, ...]]]
"""Maps ("role", name) to (type, key, range_end) tuples, and ("user", name) to (role,) tuples."""

type AuthRequest = tuple[str, dict[str, Any]]
"""An AuthRequest is the path and the message of a call that changes a user or a role."""

_ADD_USER: Final = "auth/user/add"


def copy_accounts(
    source: V3Server,
    target: V3Server,
    *,
    overwrite: bool = False,
    on_surplus: Callable[[], None] = lambda: None,
) -> Iterator[str]:
    """Copies users and roles until a comparison finds no difference. Yields notes for the operator.

    Unless `overwrite` is set, existing users keep their passwords, and a user or role with more
    rights in the target is left unchanged, which raises TransferError. If the source has
    authentication enabled, it is enabled in the target too. Users and roles that only the target
    has stay there, and are named: they may have been deleted in the source since an earlier import.
    `on_surplus` is called for those other than root, which a target with authentication must have.
    """
    for _ in range(MAX_PASSES):
        wanted = _read_grants(source)
        found = _read_grants(target)
        requests = list(plan_auth_requests(wanted, found, overwrite=overwrite))
        if not requests:
            break
        _send_requests(requests, source, target)
    else:
        raise TransferError(f"the users of {source.url} change faster than they can be copied")
    if extra := [" ".join(name).encode() for name in found if name not in wanted]:
        count = pluralize(len(extra), "user or role is", "users and roles are")
        yield f"{count} only in {target.url}: {summarize_paths(extra)}"
    if any(name != "root" for _, name in found.keys() - wanted.keys()):
        on_surplus()
    conflicts = [" ".join(name) for name in found if name in wanted and found[name] - wanted[name]]
    if conflicts:
        raise TransferError(
            f"{', '.join(conflicts)}: left unchanged despite extra permissions in {target.url}; all"
            " other users and roles were copied. --overwrite applies the source's permissions"
        )
    if not wanted:
        return
    accounts = pluralize_all(len(wanted), "user or role", "users and roles")
    yield f"{target.url} has {accounts} of the v3 API of {source.url}"
    if not target.accepts_password_hashes:
        yield (
            "passwords were not copied: `etcdctl user passwd` sets them; then `etcdctl auth enable`"
        )
        return
    if overwrite:
        _overwrite_passwords(source, target)
    if source.is_authenticated and not target.is_authenticated:
        target.rpc("auth/enable")
        yield f"{target.url} requires passwords from now on, as {source.url} does"


def _send_requests(requests: Sequence[AuthRequest], source: V3Server, target: V3Server) -> None:
    adds_users = any(path == _ADD_USER for path, _ in requests)
    stored = _stored_users(source) if adds_users else {}
    for path, message in requests:
        if path == _ADD_USER:
            user = stored.get(message["name"])
            if user is None:
                break  # the source has changed since it was listed; the next pass starts over
            message["hashedPassword"] = user.password.decode()
            if not (user.password and target.accepts_password_hashes):
                # Without a hash that the target uses, the password would be empty.
                message["password"] = secure_rng.randbytes(24).hex()
            if user.options is not None:
                message["options"] = {"no_password": user.options.no_password}
        try:
            target.rpc(path, **message)
        except Refused as error:
            name = next(message[field] for field in ("user", "name", "role") if field in message)
            raise Refused(f"{error} ({path} for {name!r})", error.code) from None


def _overwrite_passwords(source: V3Server, target: V3Server) -> None:
    # root comes last, because changing its password may invalidate this client's token.
    for user in sorted(_stored_users(source).values(), key=lambda user: user.name == "root"):
        if user.password:
            target.rpc("auth/user/changepw", name=user.name, hashedPassword=user.password.decode())


def _read_grants(server: V3Server) -> Grants:
    grants = {}
    for name in _names(server, "role"):
        # root may do everything. From etcd 3.6 on it reports a permission that is not stored.
        permissions = (
            server.rpc("auth/role/get", role=name).get("perm", ()) if name != "root" else ()
        )
        grants["role", name] = _merge_permissions(permissions)
    for name in _names(server, "user"):
        roles = server.rpc("auth/user/get", name=name).get("roles", ())
        grants["user", name] = frozenset((role,) for role in roles)
    return grants


def _names(server: V3Server, kind: str) -> list[str]:
    """Lists the users or the roles. Raises TransferError for a name that JSON has altered."""
    names: list[str] = server.rpc(f"auth/{kind}/list").get(f"{kind}s", [])
    for name in names:
        if "\N{REPLACEMENT CHARACTER}" in name:
            raise TransferError(
                f"the name of the {kind} {name!r} at {server.url} is not UTF-8, so it cannot be"
                " copied from a running server: rename it, or restore a snapshot instead"
            )
    return names


def _merge_permissions(permissions: Sequence[Mapping[str, str]]) -> frozenset[tuple[str, ...]]:
    """Returns one permission for each range. etcd may store several, whose rights add up."""
    kinds: dict[tuple[str, str], str] = {}
    for permission in permissions:
        bounds = (permission.get("key", ""), permission.get("range_end", ""))
        kind = permission.get("permType", "READ")
        kinds[bounds] = kind if kinds.get(bounds, kind) == kind else "READWRITE"
    return frozenset((kind, *bounds) for bounds, kind in kinds.items())


def plan_auth_requests(wanted: Grants, found: Grants, *, overwrite: bool) -> Iterator[AuthRequest]:
    """Yields the requests that turn `found` into `wanted`, in the order in which to send them."""
    for (kind, name), grants in wanted.items():
        existing = found.get((kind, name), frozenset())
        if (kind, name) not in found:
            yield f"auth/{kind}/add", {"name": name}
        if not overwrite and not existing <= grants:
            continue
        revoked = sorted(existing - grants)
        granted = sorted(grants - existing)
        if kind == "user":
            for (role,) in revoked:
                yield "auth/user/revoke", {"name": name, "role": role}
            for (role,) in granted:
                yield "auth/user/grant", {"user": name, "role": role}
        else:
            for _, key, range_end in revoked:
                yield "auth/role/revoke", {"role": name, "key": key, "range_end": range_end}
            for access, key, range_end in granted:
                permission = {"permType": access, "key": key, "range_end": range_end}
                yield "auth/role/grant", {"name": name, "perm": permission}


def _stored_users(source: V3Server) -> Mapping[str, User]:
    """Downloads the source's snapshot and returns its users, with their password hashes."""
    with tempfile.TemporaryFile() as file:
        source.download(file)
        try:
            stored = DatabaseReader(file, f"the snapshot of {source.url}").bucket(b"authUsers")
            return {name.decode(): decode(User, value) for name, value in stored}
        except (DecodeError, ValueError) as error:
            raise TransferError(f"the snapshot of {source.url} is damaged: {error}") from error
