"""The random generators of a member's components. The simulator seeds both.

The functions of the `random` module belong to the host of an embedded member. If the host seeded
them, as test frameworks do, the member would repeat its request and lease IDs. And if the member
used them, the host's seeded sequence would no longer be reproducible.
"""

import os
from random import Random, SystemRandom
from typing import Final

rng: Final = Random()
os.register_at_fork(after_in_child=rng.seed)

secure_rng: Final = SystemRandom()
"""For what must not be guessed, such as tokens and keys. The module `secrets` uses the same."""
