"""Authenticates and authorizes v3 calls (v3 contract 6.3).

A lagging member may not know yet about a permission that was granted through another member.
Before it rejects a call, it therefore performs a linearizable read and checks again.
"""

from collections.abc import Callable
from functools import partial

from vard_http._api.common.passwords import PasswordChecker
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.tokens import Caller, JwtTokens, SimpleTokens
from vard_http._api.v3.backend.v2_root import V2Root
from vard_http._api.v3.rpc.calls import Call
from vard_http._listener.addresses import host_of
from vard_http._protobuf.protobuf import Message
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.auth.auth_store import PUBLIC_REQUESTS
from vard_http._statemachine.mvcc.errors import UNKNOWN, StatusError
from vard_http._statemachine.protection import Identity, v3_login

type RejectionCallback = Callable[[StatusError | None], None]
"""The callback receives the reason for a rejection, or None if the request is allowed."""


class Authorizer:
    """Checks calls against the users and roles in the store."""

    def __init__(
        self,
        member: V3Backend,
        tokens: SimpleTokens | JwtTokens | None = None,
        passwords: PasswordChecker | None = None,
    ) -> None:
        self._backend = member
        self.needs_v2_root = member.protection.v3_needs_v2_root
        self.v2_root = V2Root(member.protection, passwords or PasswordChecker())
        self.tokens = tokens or SimpleTokens()

    def caller(self, call: Call) -> Caller:
        """Identifies the user by token, or else by certificate. Without either, the name is empty.

        Raises StatusError for an invalid token. While auth is disabled, the claim decides whether
        every token is invalid or is ignored.
        """
        token = _token_of(call)
        auth = self._backend.applier.store.auth
        if token and (auth.enabled or not self._backend.claim.ignores_token_without_auth):
            return self.tokens.caller(
                auth, token.removeprefix(b"Bearer ").decode("utf-8", "replace")
            )
        if auth.enabled and call.certificate_names:
            return call.certificate_names[0].decode(), auth.revision
        return "", auth.revision

    def identity(self, call: Call) -> Identity:
        """Returns the client of a call that has just been allowed."""
        if self.needs_v2_root():
            return self.v2_root.identify(_token_of(call), call.certificate_names)
        if _token_of(call):
            accounts = self._backend.protection.v3_accounts
            return v3_login(accounts, call.trace.user, call.certificate_names)
        return Identity(b"", call.trace.user, call.certificate_names)

    def may_read_all_of_v2(self, call: Call) -> bool:
        """Returns whether an allowed call of v3's root may also have v2's keys and accounts."""
        has_v2_auth = self._backend.protection.v2_accounts.enabled
        return not has_v2_auth or self.v2_root.is_proved_by(self.identity(call))

    def rejection(self, call: Call, request: Message) -> StatusError | None:
        """Returns why the local state forbids `request`, or None if it is allowed.

        It records the caller in `call.trace.user`.
        """
        metadata = call.metadata
        store = self._backend.applier.store
        try:
            if not store.auth.enabled:
                if self.needs_v2_root():
                    if not isinstance(request, PUBLIC_REQUESTS):
                        self.identity(call)
                    return None
                if not (b"token" in metadata or b"authorization" in metadata):
                    return None
            user, revision = self.caller(call)
            call.trace.user = user if store.auth.enabled else ""
            store.auth.check(user, request, store.leases, revision)
        except StatusError as error:
            # The traceback would form a reference cycle with the frames that hold the request.
            # That could keep megabytes alive until the next full garbage collection.
            return error.with_traceback(None)
        return None

    def check(self, call: Call, request: Message, done: RejectionCallback) -> None:
        """Calls `done` with the decision: immediately if allowed, otherwise after catching up."""

        def caught_up(read_error: StatusError | None) -> None:
            if self.needs_v2_root():
                self._verify_v2_password(call, lambda: done(self.rejection(call, request)))
            else:
                # If this member cannot catch up, the first decision stands.
                done(rejection if read_error is not None else self.rejection(call, request))

        rejection = self.rejection(call, request)
        if rejection is None:
            done(None)
        else:
            self._backend.read(caught_up)

    def _verify_v2_password(self, call: Call, done: Callable[[], None]) -> None:
        self.v2_root.verify(_token_of(call), host_of(call.peer), done)

    def admit(self, call: Call, request: Message, then: Callable[[], None]) -> None:
        """Calls `then` if `request` is allowed. A rejection or a StatusError ends the call."""

        def decided(rejection: StatusError | None) -> None:
            if rejection is not None:
                call.end(rejection)
                return
            try:
                then()
            except StatusError as error:
                call.end(error)

        self.check(call, request, decided)

    async def authorize(self, call: Call, request: Message) -> None:
        """Raises StatusError unless `request` is allowed."""
        await await_callback(lambda done: self.check(call, request, done))

    async def authorize_locally(self, call: Call, request: Message) -> None:
        """Raises StatusError unless the local state allows `request`.

        This matches etcd's Maintenance service, which contacts no other member. Before 3.6, it
        reports a rejection with the code Unknown and the prefix "auth".
        """
        if self.needs_v2_root():
            await await_callback(lambda done: self._verify_v2_password(call, partial(done, None)))
        rejection = self.rejection(call, request)
        if rejection is None:
            return
        if self._backend.claim.maintenance_has_auth_codes:
            raise rejection.status.error()  # Raising a local variable would make a cycle.
        raise StatusError(UNKNOWN, rejection.text.replace("etcdserver", "auth", 1))


def _token_of(call: Call) -> bytes:
    return call.metadata.get(b"token") or call.metadata.get(b"authorization", b"")
