"""The error that backup, restore and import report to the operator."""


class TransferError(Exception):
    """A backup, restore or import failed without leaving a partial result.

    The message says what failed, why, and what the operator can do.
    """


class DamagedFile(TransferError):
    """A file's content is wrong, so reading it again would not help, but another file may."""


class SeveralStates(TransferError):
    """The wanted time can stand for several states. The message names revisions to choose from."""


class KeyNeeded(TransferError):
    """A file is encrypted, and none of the given identities opens it."""


class NoChecksum(TransferError):
    """A file cannot be verified, although it may be intact."""


class EtcdRuns(TransferError):
    """A running etcd has locked its files."""


class NoBackups(TransferError):
    """A location has no backup."""
