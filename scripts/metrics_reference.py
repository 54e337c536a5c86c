"""Writes docs/reference/metrics.md from the definitions of the metrics.

Run `make generate` after changing vard_http/_api/http/metrics.txt. A test checks that it was
run.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
PATH = ROOT / "docs" / "reference/metrics.md"

_HEAD = """\
# Metrics reference

<!-- `make generate` writes this page. -->

A member serves these metrics at `/metrics`, besides the `process_*` and `python_*` metrics of
Prometheus's Python client.
[Monitoring](../guides/monitoring.md) describes the alerts and the dashboard.

- Metrics with the label `api` measure v2 and v3 in the same terms.
- `vard_backup_*` need `--backup-dir`, and `grpc_server_handling_seconds` needs
  `--metrics=extensive`. Only a v2 proxy serves `etcd_proxy_*`.
- `vard_standby_*` exist on a [standby](../guides/standby.md), where every member reports its
  leader's values.
- Metrics with etcd's names are only listed, with their labels. `/metrics` has etcd's descriptions
  of them, although [some measure something else](compatibility.md#metrics).
"""

_ETCD_SECTIONS = (
    ("With etcd's names: v2", ("etcd_http_", "etcd_debugging_store_")),
    ("With etcd's names: gRPC", ("grpc_",)),
    ("With etcd's names: v3, Raft, disk and process", ("",)),
)
"""A metric belongs to the first section that has a prefix of its name."""

_PROXY_LABELS = {
    "etcd_proxy_dropped_total": ["method", "proxying_error"],
    "etcd_proxy_handled_total": ["method", "code"],
    "etcd_proxy_handling_duration_seconds": ["method"],
    "etcd_proxy_requests_total": ["method"],
}
"""The proxy computes the names of its metrics, so their labels cannot be read from its source."""


def _labels() -> dict[str, list[str]]:
    """Returns the label names in the source's calls of `family`, by the name of the metric."""
    labels = dict(_PROXY_LABELS)
    for path in sorted((ROOT / "vard_http").rglob("*.py")):
        source = path.read_text("utf-8")
        if "yield family(" not in source:
            continue
        tree = ast.parse(source)
        for node in ast.walk(tree):
            match node:
                case ast.Call(func=ast.Name("family"), args=[ast.Constant(str(name)), _, *names]):
                    labels[name] = [label for each in names for label in _strings(each, tree)]
    return labels


def _strings(argument: ast.expr, module: ast.Module) -> list[str]:
    """Returns the value of a string literal, or those of a starred constant of `module`."""
    if not isinstance(argument, ast.Starred):
        return [ast.literal_eval(argument)]
    name = ast.unparse(argument.value)
    for statement in module.body:
        match statement:
            case ast.AnnAssign(target=ast.Name(id), value=ast.Tuple() as value) if id == name:
                return list(ast.literal_eval(value))
    raise ValueError(f"the labels {name} are not a constant of their module")


def _lines() -> Iterator[str]:
    yield _HEAD
    labels = _labels()
    definitions = (ROOT / "vard_http/_api/http/metrics.txt").read_text("utf-8")
    remaining = []
    yield "## vard_http's own\n\n| Metric | Type | Meaning |\n| --- | --- | --- |"
    for line in sorted(definitions.splitlines()):
        name, kind, text = line.split(" ", 2)
        if labels.get(name):
            name += "{" + ",".join(labels[name]) + "}"
        if name.startswith("vard_"):
            yield f"| `{name}` | {kind} | {text} |"
        else:
            remaining.append(name)
    for title, prefixes in _ETCD_SECTIONS:
        yield f"\n## {title}\n"
        yield from (f"- `{name}`" for name in remaining if name.startswith(prefixes))
        remaining = [name for name in remaining if not name.startswith(prefixes)]
    yield ""


def render() -> str:
    """Returns the page."""
    return "\n".join(_lines())


if __name__ == "__main__":
    PATH.write_text(render(), "utf-8")
