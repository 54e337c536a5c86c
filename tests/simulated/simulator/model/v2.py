"""The operations on v2's tree (v2 contract 5 and 8). Rejected has an `errorCode` here."""

from typing import NamedTuple

from tests.simulated.simulator.model.state import reject_if, response

NOT_FOUND = 100
COMPARE_FAILED = 101
NOT_A_FILE = 102
NOT_A_DIRECTORY = 104
EXISTS = 105
ROOT_IS_READ_ONLY = 107
NOT_EMPTY = 108


class Node(NamedTuple):
    value: str | None
    """None for a directory."""
    created: int
    modified: int
    expires: int = 0


class Tree(NamedTuple):
    index: int
    nodes: dict
    """By path."""


class Request(NamedTuple):
    action: str
    path: str
    value: str = ""
    directory: bool = False
    recursive: bool = False
    in_order: bool = False
    refresh: bool = False
    prev_value: str = ""
    prev_index: int = 0
    ttl: int = 0


EMPTY = Tree(0, {})


def execute(tree, request, now=0):
    """Returns the next tree and the response, in which `expiration` is only true or absent."""
    action = request.action
    index = tree.index + 1
    path = f"{request.path}/{index:020}" if request.in_order else request.path
    old = _find(tree, path, request)
    if action == "get":
        return tree, {"action": action, "node": _listing(tree, path, request.recursive)}
    if old:
        _check(tree, old, request)
    if action in ("delete", "compareAndDelete", "expire"):
        nodes = {key: node for key, node in tree.nodes.items() if not is_within(key, path)}
        shown = _render(path, old._replace(modified=index, expires=0))
        shown.pop("value", None)
    else:
        new = _new_node(old, request, index, now)
        shown = _render(path, new)
        if old and old.value is None:
            new = new._replace(modified=old.modified)
        nodes = dict.fromkeys(_parents(path), Node(None, index, index)) | tree.nodes | {path: new}
    previous = old and _render(path, old)
    return Tree(index, nodes), response(action=action, node=shown, prevNode=previous)


def next_expiry(tree, now):
    """Returns the request that removes the first node that is due, or None."""
    due = [(node.expires, path) for path, node in tree.nodes.items() if 0 < node.expires <= now]
    return Request("expire", min(due)[1], recursive=True) if due else None


def is_within(path, directory):
    return f"{path}/".startswith(f"{directory}/")


def _parents(path):
    return [path[:end] for end, character in enumerate(path) if end and character == "/"]


def _find(tree, path, request):
    parents = filter(None, map(tree.nodes.get, _parents(path)))
    reject_if(any(each.value is not None for each in parents), NOT_A_DIRECTORY)
    creates = request.action in ("set", "create") and not request.refresh
    reject_if(path not in tree.nodes and not creates, NOT_FOUND)
    return tree.nodes.get(path)


def _check(tree, old, request):
    reject_if(request.action == "create", EXISTS)
    if old.value is not None:
        reject_if(request.prev_value not in ("", old.value), COMPARE_FAILED)
        reject_if(request.prev_index not in (0, old.modified), COMPARE_FAILED)
    elif request.action == "delete" and request.directory and not request.recursive:
        reject_if(_children(tree, request.path), NOT_EMPTY)
    elif request.action == "update":
        reject_if(request.value, NOT_A_FILE)
    else:
        reject_if(not request.recursive, NOT_A_FILE)


def _new_node(old, request, index, now):
    expires = request.ttl and now + request.ttl * 10**9
    value = None if request.directory else request.value
    if old and (request.refresh or old.value is None):
        value = old.value
    created = index if request.action in ("set", "create") else old.created
    return Node(value, created, index, expires)


def _children(tree, path):
    return sorted(key for key in tree.nodes if key.rpartition("/")[0] == path)


def _listing(tree, path, recursive):
    nodes = [
        _listing(tree, key, recursive) if recursive else _render(key, tree.nodes[key])
        for key in _children(tree, path)
        if not key.startswith(f"{path}/_")
    ]
    return _render(path, tree.nodes[path]) | response(nodes=nodes)


def _render(path, node):
    content = {"dir": True} if node.value is None else {"value": node.value}
    return content | response(
        key=path,
        createdIndex=node.created,
        modifiedIndex=node.modified,
        expiration=bool(node.expires),
    )
