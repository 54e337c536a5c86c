"""Lists and changes the members through either API.

Both APIs show the same members. So unless the user has chosen one, a request that finds v2 disabled
is repeated through v3.
"""

from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

from vard_http._vardctl.output.console import CommandError, ExitCode, explain, is_v2_disabled
from vard_http._vardctl.session import V2, V3, Session, locate
from vard_http.client import ApiError, Client, ClientError, Member, cluster
from vard_http.client._error_texts import ErrorText
from vard_http.client.requests import Call, get_request
from vard_http.client.v3 import maintenance
from vard_http.client.v3.messages import rpc_call

_DETAILED_STATUSES: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
"""v2 responses with these statuses explain what is wrong with an ID or a URL."""


class Membership:
    """Sends the requests of `vardctl member`. Its methods raise CommandError."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._uses_v3 = session.options.api == V3

    def members(self, error_prefix: str = "") -> Sequence[Member]:
        return self._call(
            cluster.members,
            lambda: maintenance.members().returning(tuple),
            error_prefix=error_prefix,
        )

    def leader_id(self) -> str | None:
        """Returns the leader's ID. During an election, v3 returns None and v2 fails."""

        def v2_call() -> Call[str | None]:
            return cluster.leader().returning(lambda leader: leader.id)

        return self._call(v2_call, maintenance.leader_id, error_prefix="Failed to get leader:  ")

    def voters(self) -> list[Member]:
        """Returns the members that vote, with the URLs at which to contact them.

        Only v3 tells learners apart. If it does not say, all members count.
        """
        listed = self.members()
        members = locate(self._session.v3 if self._uses_v3 else self._session.client, listed)
        learners: set[int] = set()
        if len(members) > 1:
            with suppress(ClientError):
                learners = self._session.v3.call(_list_learner_ids())
        return [member for member in members if int(member.id, 16) not in learners]

    def responds(self, member: Member) -> bool:
        """Returns whether a member responds at any of its client URLs.

        Sends no password, because the user has not chosen the advertised URLs.
        """
        with self._session.new_client(_anonymous_client) as client:
            for url in member.client_urls:
                with suppress(ClientError, ValueError):
                    client.call(cluster.version(url))
                    return True
        return False

    def add(self, peer_urls: Sequence[str]) -> Member:
        return self._call(
            lambda: self._with_total_timeout(cluster.add_member(peer_urls)),
            lambda: self._with_total_timeout(maintenance.add_member(peer_urls)),
            _DETAILED_STATUSES,
        )

    def add_learner(self, peer_urls: Sequence[str]) -> Member:
        """Adds a learner and returns it.

        Uses v3 whatever was chosen, because v2 has no learners.
        """
        return self._call(
            None, lambda: self._with_total_timeout(maintenance.add_member(peer_urls, learner=True))
        )

    def promote(self, id: str) -> None:
        self._call(None, lambda: self._with_total_timeout(maintenance.promote_member(id)))

    def update(self, id: str, peer_urls: Sequence[str]) -> None:
        """Changes a member's peer URLs."""
        self._call(
            lambda: self._with_total_timeout(cluster.update_member(id, peer_urls)),
            lambda: self._with_total_timeout(maintenance.update_member(id, peer_urls)),
            _DETAILED_STATUSES,
        )

    def remove(self, id: str) -> None:
        self._call(
            lambda: self._with_total_timeout(cluster.remove_member(id)),
            lambda: self._with_total_timeout(maintenance.remove_member(id)),
            error_prefix=f"Received an error trying to remove member {id}: ",
        )

    def _with_total_timeout[T](self, change: Call[T]) -> Call[T]:
        """Gives one member all the time, as it waits for silent ones before it rejects a change."""
        return replace(change, timeout=self._session.options.total_timeout)

    def _call[T](
        self,
        v2_call: Callable[[], Call[T]] | None,
        v3_call: Callable[[], Call[T]],
        detailed_statuses: Container[int] = (),
        error_prefix: str = "",
    ) -> T:
        """Builds and sends one of the calls. See `Session.admin_call` for the other arguments."""
        session = self._session
        try:
            if v2_call is not None and not self._uses_v3:
                try:
                    return session.admin_call(v2_call(), detailed_statuses, error_prefix)
                except CommandError as error:
                    cause = error.__cause__
                    # etcdctl would show only the status, and not which members are silent.
                    if isinstance(cause, ApiError) and ErrorText.UNHEALTHY_CLUSTER.matches(
                        cause.message
                    ):
                        raise CommandError(
                            ExitCode.BAD_ARGUMENTS, error_prefix + cause.message
                        ) from cause
                    if session.options.api == V2 or not is_v2_disabled(cause):
                        raise
                self._uses_v3 = True
            return session.v3.call(v3_call())
        except ClientError as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, error_prefix + explain(error)) from error
        except ValueError as error:  # a malformed ID
            raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error


def _list_learner_ids() -> Call[set[int]]:
    """Builds the v3 call that returns the IDs of the learners."""

    def read(response: Mapping[str, Any]) -> set[int]:
        return {int(listed["ID"]) for listed in response["members"] if listed.get("isLearner")}

    return rpc_call("cluster/member/list", {}).returning(read)


def locate_members(session: Session) -> list[Member]:
    """Returns the members, with the URLs at which to contact them. Raises ClientError.

    v3 is asked last, because it may need a login.
    """
    for path in ("/v2/members", "/vard/members"):  # The second is served without v2 too.
        try:
            members = session.client.call(replace(cluster.members(), request=get_request(path)))
        except ClientError as error:
            if not is_v2_disabled(error):
                raise
        else:
            return locate(session.client, members)
    return locate(session.v3, session.v3.call(maintenance.members()))


def _anonymous_client(endpoints: Sequence[str], **options: Any) -> Client:
    options.update(username=None, password=None)
    return Client(endpoints, **options)
