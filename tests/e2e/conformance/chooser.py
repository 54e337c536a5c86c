"""Chooses random keys, values and parameters, with a bias towards nodes that exist."""

import random
from urllib.parse import unquote_to_bytes

from tests.e2e.conformance.draft import Parameter
from tests.e2e.conformance.observed_state import ObservedState
from tests.harness.samples import v2_vocabulary as words

_NAMES = b"/".join((*words.COMMON_NAMES, *words.HIDDEN_NAMES, *words.ODD_NAMES))


def extends_another_name(key: bytes) -> bool:
    """Returns whether a name in a key begins with a shorter one that a request may also use."""
    others = set(unquote_to_bytes(_NAMES).split(b"/"))
    names = unquote_to_bytes(key).split(b"/")
    return any(name[:end] in others for name in names for end in range(1, len(name)))


class Chooser:
    """Makes random choices that are guided by the observed state of the servers."""

    def __init__(self, rng: random.Random, observed: ObservedState) -> None:
        self.random = rng
        self.observed = observed

    def key(self, existing: float = 0.45, files: bool | None = None) -> bytes:
        """Returns a key as it is written in a request target.

        `existing` is the probability of picking an existing node. That is usually a file if `files`
        is true, and a directory if it is false.
        """
        known = list(self.observed.nodes)
        if known and self.random.random() < existing:
            return self.random.choice(self._of_kind(files) or known)
        draw = self.random.random()
        if draw < 0.02:
            return self.random.choice((b"", b"/"))
        if known and draw < 0.14:
            return self.random.choice(known).rpartition(b"/")[0]
        if known and draw < 0.35:
            return self._avoid_file_ancestors(self.random.choice(known) + b"/" + self.name())
        depth = self.random.choices((1, 2, 3, 4), (4, 4, 2, 1))[0]
        return self._avoid_file_ancestors(b"".join(b"/" + self.name() for _ in range(depth)))

    def _of_kind(self, files: bool | None) -> list[bytes]:
        if files is None or self.random.random() < 0.2:
            return []
        nodes = self.observed.nodes.items()
        return [key for key, node in nodes if (node.value is not None) == files]

    def _avoid_file_ancestors(self, key: bytes) -> bytes:
        """Returns the key or, usually, an ancestor of it that is a file and would block it."""
        parts = key.split(b"/")
        for end in range(2, len(parts)):
            ancestor = b"/".join(parts[:end])
            node = self.observed.nodes.get(ancestor)
            if node is not None and node.value is not None and self.random.random() < 0.8:
                return ancestor
        return key

    def name(self) -> bytes:
        """Returns one path segment as it is written in a request target."""
        draw = self.random.random()
        if draw < 0.75:
            return self.random.choice(words.COMMON_NAMES)
        if draw < 0.85:
            return self.random.choice(words.HIDDEN_NAMES)
        return self.random.choice(words.ODD_NAMES)

    def value(self) -> bytes:
        draw = self.random.random()
        if draw < 0.05:
            return b""
        if draw < 0.6:
            return self.random.choice(words.VALUES[:5])
        return self.random.choice(words.VALUES)

    def boolean(
        self, name: bytes, probability: float, false_probability: float = 0.1
    ) -> list[Parameter]:
        """Returns `name=true` with that probability, and otherwise `name=false` or nothing."""
        draw = self.random.random()
        if draw < probability:
            return [(name, self.random.choice(words.TRUE_WORDS))]
        if draw < probability + false_probability * (1 - probability):
            return [(name, self.random.choice(words.FALSE_WORDS))]
        return []

    def common(self) -> list[Parameter]:
        """Returns optional parameters that are valid for any write."""
        parameters = self.boolean(b"noValueOnSuccess", 0.06, 0.03)
        if self.random.random() < 0.12:
            parameters.append((b"ttl", self.random.choice((*words.LONG_TTLS, b""))))
        return parameters

    def comparisons(self, key: bytes) -> list[Parameter]:
        """Returns prevValue, prevIndex or both, which usually match the node."""
        which = self.random.choices(("value", "index", "both"), (5, 4, 3))[0]
        parameters = []
        if which != "index":
            parameters.append((b"prevValue", self._previous_value(key)))
        if which != "value":
            parameters.append((b"prevIndex", self._previous_index(key)))
        return parameters

    def _previous_value(self, key: bytes) -> bytes:
        known = self.observed.nodes.get(key)
        if known is not None and known.value and self.random.random() < 0.7:
            return known.value
        return self.value() or b"x"

    def _previous_index(self, key: bytes) -> bytes:
        known = self.observed.nodes.get(key)
        if known is not None and self.random.random() < 0.7:
            return b"%d" % known.modified_index
        wrong = (0, 1, self.observed.index, self.observed.index + 1, 2**64 - 1)
        return b"%d" % self.random.choice(wrong)

    def wait_index(self) -> int:
        """Returns a waitIndex near the current index or near the edge of the event history."""
        now = self.observed.index
        oldest = max(now - 999, 1)
        near = max(now - self.random.randrange(30), 0)
        choices = (near, 0, now, now + 1, now + 3, now + 10**6, 2**64 - 1, oldest, oldest - 1, 1)
        return self.random.choices(choices, (12, 1, 3, 4, 3, 1, 1, 2, 2, 1))[0]
