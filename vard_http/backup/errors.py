"""The error that backup, restore and import report to the operator."""


class TransferError(Exception):
    """A backup, restore or import failed without leaving a partial result.

    The message says what failed, why, and what the operator can do.
    """
