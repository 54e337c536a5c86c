"""What the handlers of the v2 API share."""

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.open_watches import OpenWatches
from vard_http._api.v2.administration import AuthAdministration
from vard_http._api.v2.authorizer import KeysAuthorizer
from vard_http._api.v2.backend import Backend
from vard_http._api.v2.delivery import EventDelivery
from vard_http._api.v2.execution import ClientLimits, KeysService
from vard_http._listener import MemoryBudget
from vard_http._listener.fairness.shares import Budget, Shares
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.protection import Protection


class V2Service(KeysService):
    """Serves keys, members and accounts on a `Backend`. It knows neither routes nor a replica."""

    def __init__(
        self,
        backend: Backend,
        limits: ClientLimits,
        accounting: Accounting,
        memory: MemoryBudget,
        authorizer: KeysAuthorizer,
        protection: Protection | None,
    ) -> None:
        """`protection` is None in a gateway, which has no accounts of its own."""
        super().__init__(backend, limits, accounting, memory, authorizer)
        self.store = backend.store
        self.delivery = EventDelivery(backend.store, memory)
        self.watch_shares = Shares(Budget.V2_WATCHES, limits.watchers, memory.shares)
        authorizer.passwords.shares = memory.shares
        self._protection = protection
        self.open_watches = OpenWatches(authorizer.watch_rights)
        if protection is not None:
            protection.observe(self.open_watches.recheck)
        self.administration = AuthAdministration(backend, backend.accounts, authorizer.passwords)

    @property
    def v3_access(self) -> AuthStore | None:
        """Returns v3's users, if this process has a v3 store.

        Membership changes need their root too.
        """
        return None if self._protection is None else self._protection.v3_accounts
