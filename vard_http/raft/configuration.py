"""Computes quorums and single-server membership changes (thesis chapter 4)."""

from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from vard_http.raft.messages import Configuration, Node

Operation = Literal["add", "learn", "remove", "update"]


class ChangeRejected(Exception):
    """The membership change is invalid or not allowed yet. The message gives the reason."""


class Change(msgspec.Struct, array_like=True, frozen=True):
    """Describes a membership change of one server.

    - `add` makes `node` a voter, and promotes it if it is a learner.
    - `learn` adds `node` as a non-voting learner.
    - `remove` removes `node`.
    - `update` leaves the configuration as it is and only carries a new `context`.

    Raft does not interpret `context`; it belongs to the application.
    """

    operation: Operation
    node: Node
    context: bytes = b""


class ConfigurationData(msgspec.Struct, array_like=True, frozen=True):
    """Holds the payload of a CONFIGURATION entry.

    It contains the complete new configuration. The latest such entry in a log is therefore in
    effect by itself, and truncating the log restores the previous configuration.
    """

    configuration: Configuration
    change: Change


encode_change = encode_data = msgspec.msgpack.Encoder().encode
decode_change = msgspec.msgpack.Decoder(Change).decode
decode_data = msgspec.msgpack.Decoder(ConfigurationData).decode


def changed(configuration: Configuration, change: Change) -> Configuration:
    """Returns the configuration that results from applying `change`.

    At most one voter differs, so old and new quorums overlap. Raises ChangeRejected if no voter
    would remain, or if `learn` names a voter.
    """
    voters = set(configuration.voters)
    learners = set(configuration.learners)
    match change.operation:
        case "add":
            voters.add(change.node)
            learners.discard(change.node)
        case "learn":
            if change.node in voters:
                raise ChangeRejected("a voter cannot become a learner")
            learners.add(change.node)
        case "remove":
            voters.discard(change.node)
            learners.discard(change.node)
    if not voters:
        raise ChangeRejected("the last voter cannot be removed")
    return Configuration(tuple(sorted(voters)), tuple(sorted(learners)))


def is_quorum(configuration: Configuration, nodes: Iterable[int]) -> bool:
    """Returns whether `nodes` include a majority of the voters (Raft.v `wonElection`).

    Learners never count.
    """
    return 2 * len(set(configuration.voters).intersection(nodes)) > len(configuration.voters)


def quorum_value(configuration: Configuration, values: Mapping[int, int]) -> int:
    """Returns the largest value that a majority of the voters has reached.

    A voter that is missing from `values` counts as 0.
    """
    reached = [values.get(node, 0) for node in configuration.voters]
    reached.sort()
    # The lower median: this voter and all voters after it form a majority.
    return reached[(len(reached) - 1) // 2]
