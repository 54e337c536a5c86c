// Labels the Kubernetes objects in lists and in the stream of events, without a request for each.
// It reads only their kind and name, by the rules of _protobuf/kubernetes.py.
// A test compares the two.

import { escapeBytes } from "./text.js";

// Kubernetes puts this magic number before the protobuf message runtime.Unknown.
const PROTOBUF_MAGIC = "k8s\0";
// A value that is encrypted at rest begins with its provider, such as "k8s:enc:aescbc:v1:key1:".
const ENCRYPTED = /^k8s:enc:([a-z]{1,20}:v[0-9]{1,3}:[!-9;-~]{1,100}):/;
// These are protobuf's wire types.
const [VARINT, LENGTH_DELIMITED] = [0, 2];

// Returns the bytes of a message's field, or "" if it is absent. The message may be truncated.
function field(message, number) {
  let at = 0;
  const varint = () => {
    let value = 0;
    // Each byte holds seven bits. Its high bit says that another byte follows.
    for (let scale = 1; at < message.length; scale *= 0x80) {
      const byte = message.charCodeAt(at++);
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) break;
    }
    return value;
  };
  while (at < message.length) {
    const tag = varint();
    const length = varint();
    if (tag % 8 === VARINT) continue;
    if (tag % 8 !== LENGTH_DELIMITED) break;
    if (tag >> 3 === number) return message.slice(at, at + length);
    at += length;
  }
  return "";
}

// Reads the type from runtime.Unknown.typeMeta, and the name from the ObjectMeta in its `raw`.
function fromProtobuf(unknown) {
  const type = field(unknown, 1);
  const metadata = field(field(unknown, 2), 1);
  return [field(type, 1), field(type, 2), field(metadata, 3), field(metadata, 1)];
}

function fromJson(bytes) {
  try {
    const { apiVersion, kind, metadata } = JSON.parse(bytes);
    if (typeof apiVersion !== "string") return [];
    const parts = [apiVersion, kind, metadata?.namespace, metadata?.name];
    return parts.map((part) => (typeof part === "string" ? part : ""));
  } catch {
    return [];
  }
}

// Returns { format, api_version, kind, namespace, name, summary } as the server does, or null if the
// bytes are not a Kubernetes object. An encrypted one has only the format and the summary.
export function describeObject(bytes) {
  const provider = ENCRYPTED.exec(bytes)?.[1];
  if (provider) return { format: "encrypted", summary: `encrypted (${provider})` };
  let parts = [];
  if (bytes.startsWith(PROTOBUF_MAGIC)) parts = fromProtobuf(bytes.slice(PROTOBUF_MAGIC.length));
  else if (bytes.startsWith("{") && bytes.includes('"apiVersion"')) parts = fromJson(bytes);
  const [version, kind, namespace, name] = parts.map((part) => escapeBytes(part));
  if (!parts[1]?.trim()) return null;
  const summary = `${kind} ${namespace ? `${namespace}/` : ""}${name}`.trim();
  const format = bytes.startsWith("{") ? "json" : "protobuf";
  return { format, api_version: version, kind, namespace, name, summary };
}

export const USE_KUBECTL = "This value belongs to Kubernetes: change it with kubectl.";

// Returns whether an API server has stored a node's value. One invalid value, or one under another
// key, breaks every list of its kind.
export function isOwned(node) {
  const { key, object } = node;
  if (!object) return false;
  if (object.format !== "json" || key.startsWith("/registry/")) return true;
  return node.value.includes('"uid":') && key.endsWith(`/${object.name}`);
}
