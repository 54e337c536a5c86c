"""What a member tells clients and operators after its database was deleted under it."""

from typing import Final

from vard_http._replica.errors import DiskFull, ReplicaError

FILES_GONE: Final = (
    "etcdserver: this member's data files were deleted; do not stop it, read its log"
)

RESCUE_ADVICE: Final = (
    "if the files were moved, move them back; otherwise do not stop this member, whose open files"
    " may be the last copy: save them with `vardctl backup FILE`, and then create a new cluster"
    " with `vard-http restore`; it stops by itself if the other members work without it"
)


class FilesGone(DiskFull):
    """Reports that the member's data files were deleted or moved while it runs.

    Callers treat it as a full disk: the member cannot write, but may later.
    """

    def __init__(self) -> None:
        ReplicaError.__init__(self, FILES_GONE.encode())
