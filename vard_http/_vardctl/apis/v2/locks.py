"""`Locks` with the v2 API."""

from vard_http._util.escapes import one_line
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.hints import print_hint, v3_lock_hint
from vard_http._vardctl.apis.lock_api import Locks
from vard_http._vardctl.output.console import ExitCode, command_error, echo_result
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.session import V3
from vard_http.client import ApiError, Election, Lock
from vard_http.client._tree import path_of, text_of
from vard_http.client.requests import raw


class V2Locks(Locks):
    """Provides v2's locks and elections.

    Keeps its queues in the hidden directories /_locks and /_elections, unless it has a prefix.
    """

    @property
    def _directory(self) -> str | None:
        return self._prefix and text_of(path_of(self._prefix))

    def lock(self, name: str, ttl: int) -> Lock:
        return self._session.client.lock(_normalize_name(name), ttl=ttl, prefix=self._directory)

    def election(self, name: str, ttl: int) -> Election:
        return self._session.client.election(_normalize_name(name), ttl=ttl, prefix=self._directory)

    def show(self, name: str) -> None:
        try:
            holder = self.lock(name, ttl=1).holder()  # the TTL is unused, as nothing is written
        except ApiError:  # the server may have no v2 API
            print_hint(v3_lock_hint(self._session, name))
            raise
        if holder is None:
            echo_result("-", {"holder": None})
            print_hint(v3_lock_hint(self._session, name))
        else:
            record = {**encode_field("value", raw(holder.value)), "revision": holder.fencing_index}
            echo_result(one_line(holder.value), {"holder": record})

    def revoke(self, name: str, *, confirmed: bool) -> None:
        raise needs_api(V3, "--revoke")


def _normalize_name(name: str) -> str:
    """Removes redundant slashes from a lock or election name. Raises CommandError if invalid."""
    segments = [segment for segment in name.split("/") if segment]
    if not segments or "." in segments or ".." in segments:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{name!r} is not a valid name")
    return "/".join(segments)
