"""Who calls, and whether he may (contract 6.3).

What is refused may have been allowed meanwhile, through another member: so this one looks again
once it has all that was acknowledged anywhere, and only then refuses.
"""

from collections.abc import Callable

from vard_http.replica import await_callback
from vard_http.v3.mvcc.errors import UNKNOWN, StatusError
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.calls import Call
from vard_http.v3.services.member import MemberHost
from vard_http.v3.services.tokens import Caller, JwtTokens, SimpleTokens

RejectionCallback = Callable[[StatusError | None], None]


class Authorizer:
    """Decides about calls by the users and roles in the store."""

    def __init__(self, member: MemberHost, tokens: SimpleTokens | JwtTokens | None = None) -> None:
        self._member = member
        self.tokens = tokens or SimpleTokens()

    def caller(self, call: Call) -> Caller:
        """Known by his token or else his certificate; his name is empty if he shows neither.

        Raises StatusError for a token that is not valid, also while nobody needs one.
        """
        shown = call.metadata.get(b"token") or call.metadata.get(b"authorization")
        access = self._member.store.auth
        if shown:
            return self.tokens.caller(access, shown.decode("utf-8", "replace"))
        name = (
            call.certificate_names[0].decode() if access.enabled and call.certificate_names else ""
        )
        return name, access.revision

    def rejection(self, call: Call, request: Message) -> StatusError | None:
        """Why a call may not have `request` carried out, by what is known here; None if it may."""
        metadata, store = call.metadata, self._member.store
        if not (store.auth.enabled or b"token" in metadata or b"authorization" in metadata):
            return None
        try:
            user, revision = self.caller(call)
            store.auth.check(user, request, store.leases, revision)
        except StatusError as refusal:
            # Its traceback would form a cycle with the frames that hold the request, which can be
            # megabytes, and keep that until the next full garbage collection.
            return refusal.with_traceback(None)
        return None

    def check(self, call: Call, request: Message, told: RejectionCallback) -> None:
        """Tell, at once or later, why a call may not have `request` carried out; None if it may."""

        def caught_up(behind: StatusError | None) -> None:
            told(refusal if behind is not None else self.rejection(call, request))

        if (refusal := self.rejection(call, request)) is None:
            told(None)
        else:
            self._member.read(caught_up)

    def admit(self, call: Call, request: Message, then: Callable[[], None]) -> None:
        """Call `then` if the call may have `request` carried out, or end it."""

        def told(refusal: StatusError | None) -> None:
            try:
                if refusal is not None:
                    raise refusal
                then()
            except StatusError as error:
                call.end(error)

        self.check(call, request, told)

    async def authorize(self, call: Call, request: Message) -> None:
        """Raises StatusError unless the call may have `request` carried out."""
        await await_callback(lambda told: self.check(call, request, told))

    def authorize_locally(self, call: Call, request: Message) -> None:
        """As etcd's maintenance refuses, which asks no other member. Raises StatusError."""
        if (refusal := self.rejection(call, request)) is not None:
            raise StatusError(UNKNOWN, refusal.text.replace("etcdserver", "auth", 1))
