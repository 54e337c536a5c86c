"""Builds values as an API server stores them. Field numbers are those of its .proto files."""

import json

from vard_http._kubernetes.wire import MAGIC, encode_field


def message(*fields):
    encoded = (
        (number, each.encode() if isinstance(each, str) else each) for number, each in fields
    )
    return b"".join(encode_field(*field) for field in encoded)


def protobuf(kind, *fields, version="v1"):
    return MAGIC + message((1, message((1, version), (2, kind))), (2, message(*fields)))


def metadata(name, *fields):
    return 1, message((1, name), (2, ""), (3, "shop"), *fields)


def managed_by(manager, seconds):
    owned = json.dumps({"f:spec": {"f:containers": {}}})
    return 17, message((1, manager), (4, message((1, seconds))), (7, message((1, owned))))


def pod(image, *managers):
    """Each of `managers` has written a minute after the one before."""
    entries = (managed_by(name, 60 * number) for number, name in enumerate(managers, 1))
    container = message((1, "web"), (2, image))
    return protobuf("Pod", metadata("web-0", *entries), (2, message((2, container))))


def secret(password):
    applied = message((1, "kubectl.kubernetes.io/last-applied-configuration"), (2, password))
    data = message((1, "password"), (2, password))
    return protobuf("Secret", metadata("database", (12, applied)), (2, data), (99, password))


def in_json(kind, name, owner=None, meta=None, **fields):
    """The UID is KIND/NAME, which is also how to give an `owner`."""
    meta = {"name": name, "uid": f"{kind}/{name}", **(meta or {})}
    if owner:
        owner_kind, owner_name = owner.split("/")
        reference = {"kind": owner_kind, "name": owner_name, "uid": owner, "controller": True}
        meta["ownerReferences"] = [reference]
    return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": meta, **fields}).encode()
