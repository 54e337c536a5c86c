// Explains a list without keys, which need not mean that there are none.

// Returns the text for an API's keys with a prefix, or in a v2 directory, if none is listed.
export function noKeysText(api, prefix) {
  const { name, isV2, cluster } = api;
  const isAll = prefix === (isV2 ? "/" : "");
  const where = isAll ? "" : ` ${isV2 ? "in" : "that begin with"} ${api.show(prefix)}`;
  if (cluster.auth[name] && cluster.user !== "root") return `No keys${where} that you may read.`;
  const other = isV2 ? "v3" : "v2";
  if (!isAll) return `No ${name} keys${where}.`;
  return cluster.used[other] ? `No keys in ${name}. Choose ${other} above to see its keys.` : "No keys yet.";
}

// Names what v2's listings, searches and watches leave out.
export const HIDDEN_KEYS = "hidden v2 keys, which have a name that begins with _";
