"""Derives vard_http/_kubernetes/schema.txt, and compares the decoder with Kubernetes' own samples.

    python -m scripts.kubernetes_schema /usr/share/gocode/src/k8s.io 1.36

The directory has the modules `api` and `apimachinery`. Their .proto files give numbers and types.
Only the tags of the Go structs say what a field is called in JSON, and when it is left out.
"""

import json
import re
import sys
from collections import Counter
from pathlib import Path

from vard_http._kubernetes import schema
from vard_http._kubernetes.decoding import JSON_FORMS, decode

HEADER = """\
# The names and numbers of the fields of Kubernetes {version}. schema.py explains the notation.
# scripts/kubernetes_schema.py derives them from k8s.io/api and k8s.io/apimachinery, which are
# copyright The Kubernetes Authors, under the Apache License 2.0.
"""

SCALARS = {"string": "string", "bytes": "bytes", "bool": "bool", "int32": "int", "int64": "int"}
MESSAGE = re.compile(r"^message (\w+) \{$(.*?)^\}", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r"^  (optional|repeated|map<string,) ([\w.]+)>? (\w+) = (\d+)", re.MULTILINE)
STRUCT = re.compile(r"^type (\w+) struct \{$(.*?)^\}", re.MULTILINE | re.DOTALL)
GO_FIELD = re.compile(r'^\t(?:(\w+) +)?([^\s/]+) +`[^`]*?json:"([^"]*)"', re.MULTILINE)


def go_source(directory):
    files = (file for file in sorted(directory.glob("*.go")) if not file.stem.endswith("_test"))
    return "\n".join(file.read_text() for file in files)


def api_version(directory, source):
    group = re.search(r'^const GroupName = "(.*)"', source, re.MULTILINE)
    return f"{group[1]}/{directory.name}".lstrip("/") if group else directory.name


def go_fields(body):
    """Maps the lowercase name of each field to its Go type and its JSON tag."""
    return {
        (name or go_type.rpartition(".")[2]).lower(): (go_type, tag)
        for name, go_type, tag in GO_FIELD.findall(body)
    }


def go_field_of(name, fields):
    """A protobuf field is named after the Go field, after its JSON, or is the only inline one."""
    by_tag = {tag.partition(",")[0].lower(): (go_type, tag) for go_type, tag in fields.values()}
    return fields.get(name.lower()) or by_tag.get(name.lower()) or by_tag[""]


def field_entry(field, fields, versions):
    label, proto_type, name, number = field
    go_type, tag = go_field_of(name, fields) if fields else ("", name)
    json_name, *options = tag.split(",")
    package, _, type_name = proto_type.rpartition(".")
    type_name = f"{versions[package]}.{type_name}" if package else SCALARS.get(type_name, type_name)
    shape = {"optional": "", "repeated": "[]", "map<string,": "{}"}[label]
    is_pointer = go_type.startswith("*")
    is_plain_scalar = proto_type in SCALARS and not (shape or is_pointer)
    mark = ""
    if "omitzero" in options or ("omitempty" in options and is_plain_scalar):
        mark = "?"
    elif "omitempty" not in options and (shape or is_pointer or proto_type == "bytes"):
        mark = "!"
    return f"{number}:{json_name}:{shape}{type_name}{mark}"


def table_lines(root):
    protos = sorted(each for each in root.rglob("generated.proto") if "testapi" not in str(each))
    sources = {proto: go_source(proto.parent) for proto in protos}
    versions = {
        ".".join(("", "k8s.io", *proto.parent.relative_to(root).parts)): api_version(
            proto.parent, source
        )
        for proto, source in sources.items()
    }
    for proto, version in zip(protos, versions.values(), strict=True):
        structs = dict(STRUCT.findall(sources[proto]))
        for name, body in MESSAGE.findall(proto.read_text()):
            if name.endswith("List") and "ListMeta metadata" in body:
                continue  # Lists are never stored.
            fields = {} if name in JSON_FORMS else go_fields(structs.get(name, ""))
            entries = (field_entry(field, fields, versions) for field in FIELD.findall(body))
            yield " ".join((f"{version}.{name}", *entries))


def compare(sample):
    """Returns how a decoded sample relates to the JSON beside it."""
    if sample.stem.endswith("WatchEvent"):
        return "without a kind, and never stored"
    # Where a later version reads an old sample differently, it has a second file for that.
    stem = sample.stem.removesuffix(".after_roundtrip")
    expected = [json.loads(file.read_text()) for file in sample.parent.glob(f"{stem}.*json")]
    document = decode(sample.read_bytes())
    if document in expected:
        return "equal"
    if sample.parent.name != "HEAD" and any(
        agrees_where_named(document, each) for each in expected
    ):
        return "with fields by number, which this version has removed"
    print(sample)
    return "different"


def agrees_where_named(decoded, expected):
    if not (isinstance(decoded, dict) and isinstance(expected, dict)):
        return decoded == expected
    named = {name for name in decoded if not name.startswith("#")}
    return len(decoded) == len(expected) and all(
        agrees_where_named(decoded[name], expected.get(name)) for name in named
    )


def main(directory, version):
    root = Path(directory)
    table = HEADER.format(version=version) + "\n".join(table_lines(root)) + "\n"
    Path(schema.__file__).with_suffix(".txt").write_text(table)
    samples = sorted(root.glob("api/testdata/*/*.pb"))
    results = Counter(map(compare, samples))
    for result, count in results.items():
        print(f"{count} of {len(samples)} samples: {result}")
    return "different" in results


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
