"""The errors of a replica's startup, requests and membership changes."""

from collections.abc import Sequence

from vard_http._util.shell import shell_line


class StartError(Exception):
    """The member cannot start with its configuration. The message gives the reason."""


def add_command(name: str, peer_urls: Sequence[str]) -> str:
    return shell_line(["vardctl", "member", "add", name, ",".join(peer_urls)])


class DataLost(StartError):
    """The member has lost votes or entries, so Raft would be unsafe if it took part again."""

    def __init__(
        self, cause: str, member: str, name: str, peer_urls: Sequence[str], survivor: str = ""
    ) -> None:
        """Builds a message with the `cause` and the steps that repair the member.

        `survivor` is the URL of an intact member, if the others are known to lack a quorum.
        """
        add = (
            f"`{add_command(name, peer_urls)}` against the other members, move its data directory"
            " away, and start it with --initial-cluster-state=existing and the --initial-cluster"
            " that this prints"
        )
        if survivor:
            remedy = (
                f"The others have no quorum without it, so start the member at {survivor} once with"
                f" --force-new-cluster. To add this one again, run {add}"
            )
        else:
            remedy = (
                f"To repair it, run `vardctl member remove {member}` and {add}. With --auto-rejoin"
                " on all members, it does this by itself. Only if half of the voters or more have"
                " lost their data, start an intact one once with --force-new-cluster in place of"
                " the removal"
            )
        super().__init__(f"{cause}. It must not take part under this ID. {remedy}")
        self.cause = cause


class OtherIncarnation(StartError):
    """Reports that this member's data is of another incarnation than that of its peers.

    Only an operator knows which of two incarnations is wanted, so nothing repairs this.
    """

    def __init__(self, data_dir: str, ours: str, theirs: str, choices: str = "") -> None:
        choices = choices or (
            "If it has the data that you want, stop the other members, and start all on their"
            " directories of this incarnation. Otherwise move this directory away, and start this"
            " member with --initial-cluster-state=existing"
        )
        super().__init__(
            f"{data_dir} has data of {ours}, but {theirs}. The two cannot be merged, and this"
            f" directory is kept as it is. {choices}"
        )


class ReplicaError(Exception):
    """A proposal or a linearizable read did not complete. `cause` is etcd's error text.

    Unless the error is NotLeader or Withdrawn, a failed proposal may still be committed later.
    """

    def __init__(self, cause: bytes) -> None:
        super().__init__(cause.decode())
        self.cause = cause


class LeaderChanged(ReplicaError):
    """A leader was elected while a read waited. The client may retry at once."""

    def __init__(self) -> None:
        super().__init__(b"etcdserver: leader changed")


class Withdrawn(ReplicaError):
    """The clients gave up a proposal that waited for a leader. It will never be applied."""

    def __init__(self) -> None:
        super().__init__(b"context canceled")


class NotLeader(ReplicaError):
    """The command is in no member's log and never will be (`NotLeader` in Verdi's Raft.v)."""

    def __init__(self) -> None:
        super().__init__(b"etcdserver: not leader")


class DiskFull(ReplicaError):
    """The member's disk is full. A proposal that had reached its log may still take effect."""

    def __init__(self) -> None:
        super().__init__(b"etcdserver: no space left on the disk of this member")


class MembershipError(Exception):
    """A membership change was rejected or timed out. The message is etcd's error text."""


class MemberConflict(MembershipError):
    """The member's id or one of its peer URLs is already in use."""


class MemberRemoved(MembershipError):
    """The id belongs to a removed member, and can never be used again."""


class MemberUnknown(MembershipError):
    """No member has this id."""


class ChangeRefused(MembershipError):
    """The change breaks a rule for the membership. Unlike after a timeout, it is not made."""


class QuorumAtRisk(ChangeRefused):
    """Too few members respond for a quorum after the change. The message names the silent ones."""
