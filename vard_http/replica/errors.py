"""What keeps a replica from starting, or from doing what it was asked."""


class StartError(Exception):
    """The member cannot start as it is configured; the message says why."""


class ReplicaError(Exception):
    """A proposal or a read to which the log has given no answer; `cause` is in etcd's words.

    Whether a proposal will be carried out all the same is unknown, unless it is NotLeader.
    """

    def __init__(self, cause: bytes) -> None:
        super().__init__(cause.decode())
        self.cause = cause


class NotLeader(ReplicaError):
    """Raft.v `NotLeader`: the command is in nobody's log, and never will be."""

    def __init__(self) -> None:
        super().__init__(b"etcdserver: not leader")


class DiskFull(ReplicaError):
    """The member cannot write. A proposal that had reached its log may still take effect."""

    def __init__(self) -> None:
        super().__init__(b"etcdserver: no space left on the disk of this member")


class MembershipError(Exception):
    """A change of members that is not made; the message is etcd's reason."""


class MemberConflict(MembershipError):
    """The member or one of its peer URLs is there already."""


class MemberRemoved(MembershipError):
    """The id belonged to a member that was removed; it never comes back."""


class MemberUnknown(MembershipError):
    """No member has this id."""
