// This module masks values that look like secrets until the user reveals them.

const NAME = /passw|passphrase|secret|token|credential|(api|private|access)[-_]?key/i;
// This matches a private key, or a URL that contains a password.
const VALUE = /-----BEGIN [A-Z ]*PRIVATE KEY|:\/\/[^\s/:@]*:[^\s/@]+@/;

const MASK = "••••••••";
const revealed = new Set();

export const isSecret = (key, value) => NAME.test(key) || VALUE.test(value ?? "");

// Reveals the value of a key from now on, or masks it again.
export function reveal(key, shown = true) {
  if (shown) revealed.add(key);
  else revealed.delete(key);
}

// Returns the value, or the mask if it is a secret that has not been revealed.
export const masked = (key, value) =>
  value && isSecret(key, value) && !revealed.has(key) ? MASK : value;

// Returns the start of a value for display in a list.
export const preview = ({ key, value }) => masked(key, value ?? "").slice(0, 160);
