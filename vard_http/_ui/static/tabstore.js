// Keeps values across a reload. Session storage belongs to one tab and origin, and the path tells
// apart the clusters behind one proxy.

const PATH = new URL(".", import.meta.url).pathname;

const keyOf = (name) => `vard-${name} ${PATH}`;

// Returns the value that was kept under `name`, or null.
export function recall(name) {
  try {
    return JSON.parse(sessionStorage.getItem(keyOf(name)));
  } catch {
    return null;
  }
}

// Keeps a value, or for null forgets it.
export function keep(name, value) {
  try {
    if (value === null) sessionStorage.removeItem(keyOf(name));
    else sessionStorage.setItem(keyOf(name), JSON.stringify(value));
  } catch {
    /* The browser forbids it, so a reload forgets the value. */
  }
}
