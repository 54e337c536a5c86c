"""What the handlers of the v2 API share."""

from collections.abc import Callable

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.v2.administration import AuthAdministration
from vard_http._api.v2.backend import Backend
from vard_http._api.v2.execution import ClientLimits, KeysService
from vard_http._listener import MemoryBudget
from vard_http._listener.fairness.shares import Budget, Shares
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore

TokenResolver = Callable[[AuthStore, str], tuple[str, int]]
"""Returns the user of a v3 token and the auth revision for which it holds. Raises StatusError."""


class V2Service(KeysService):
    """Serves keys, members and accounts on a `Backend`. It knows neither routes nor a replica."""

    def __init__(
        self,
        backend: Backend,
        limits: ClientLimits,
        accounting: Accounting,
        memory: MemoryBudget,
        caller_of_token: TokenResolver,
        get_v3_access: Callable[[], AuthStore | None] = lambda: None,
    ) -> None:
        super().__init__(backend, limits, accounting)
        self.store = backend.store
        self.memory = memory
        self.watch_shares = Shares(Budget.V2_WATCHES, limits.watchers, memory.shares)
        self.authorizer.passwords.shares = memory.shares
        self.caller_of_token = caller_of_token
        self._get_v3_access = get_v3_access
        self.administration = AuthAdministration(
            backend, backend.accounts, self.authorizer.passwords
        )

    @property
    def v3_access(self) -> AuthStore | None:
        """Returns v3's users, if this process has a v3 store.

        Membership changes need their root too.
        """
        return self._get_v3_access()
