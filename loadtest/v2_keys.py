"""Generates the keys and values of the v2 rows. Every run and every server gets the same ones."""

import json
import random
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import islice
from urllib.parse import urlencode

from loadtest.wrk import Request

TTL_SECONDS = 3600


@dataclass(frozen=True)
class Keys:
    """A set of keys, spread evenly over the directories below `name`.

    `value` returns the value of the key with a given number. Every `ttl_every`th key has a TTL.
    """

    name: str
    count: int
    value: Callable[[int], str]
    ttl_every: int | None = None
    directories: int = 1

    def gets(self, query: str = "") -> Iterator[Request]:
        return (Request("GET", self._target(number) + query) for number in range(self.count))

    def puts(self) -> Iterator[Request]:
        for number, form in enumerate(_forms(self)):
            yield Request("PUT", self._target(number), form)

    def listings(self) -> Iterator[Request]:
        return (Request("GET", self._directory(number)) for number in range(self.directories))

    def listings_and_puts(self) -> Iterator[Request]:
        """Yields a listing and a PUT for each directory."""
        yield from self.listings()
        yield from islice(self.puts(), self.directories)

    def _directory(self, number: int) -> str:
        root = f"/v2/keys/{self.name}"
        return root if self.directories == 1 else f"{root}/d{number % self.directories}"

    def _target(self, number: int) -> str:
        return f"{self._directory(number)}/k{number}"


@cache
def _forms(keys: Keys) -> list[str]:
    forms = []
    for number in range(keys.count):
        has_ttl = keys.ttl_every is not None and number % keys.ttl_every == 0
        fields = {"ttl": TTL_SECONDS} if has_ttl else {}
        forms.append(urlencode({**fields, "value": keys.value(number)}))
    return forms


def regular_json(number: int) -> str:
    """Returns about 100 bytes of JSON, of which only a number varies."""
    return json.dumps({"id": number % 1000} | dict.fromkeys(("h9", "h30", "h52"), "10.0.0.1:80"))


def random_json(number: int, min_bytes: int, max_bytes: int) -> str:
    """Returns a JSON object of a random size, whose random strings do not compress well."""
    generator = random.Random(number)
    size = generator.randint(min_bytes, max_bytes)
    text = f'{{"id": {number}'
    while len(text) < size - 100:
        name, token = generator.randbytes(3), generator.randbytes(generator.randint(6, 36))
        text += f', "{name.hex()}": "{urlsafe_b64encode(token).decode()}"'
    rest = size - len(text) - len(', "sum": ""}')
    return f'{text}, "sum": "{generator.randbytes(rest).hex()[:rest]}"}}'


def address(number: int) -> str:
    return f"10.0.{number // 256}.{number % 256}:80"


SMALL = Keys("bench", 100_000, regular_json, ttl_every=1)
REAL = Keys(
    "real",
    20_000,
    partial(random_json, min_bytes=100, max_bytes=1024),
    ttl_every=3,
    directories=200,
)
KIB = Keys("kib", 20_000, partial(random_json, min_bytes=1024, max_bytes=1024), ttl_every=1)
LARGE = Keys("large", 100, partial(random_json, min_bytes=100_000, max_bytes=100_000))
LISTED = Keys("listed", 10_000, address, directories=100)
LISTED_WITH_TTLS = replace(LISTED, name="expiring", ttl_every=1)
