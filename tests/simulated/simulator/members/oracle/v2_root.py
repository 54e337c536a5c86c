"""The default rule that v3 admits only v2's root while only v2 has authentication."""

from tests.simulated.simulator.members.api import PASSWORD, V2_ROOT_TOKEN

REMEDY = "only v2 has authentication"
"""The last part of such a rejection begins with this."""


class V2RootRule:
    """Says what the rule allows for one v3 request. Create it just before that is sent.

    A member applies the rule by its own state. No client disables v2's authentication, so the
    member's v2 store at the request and at the response bounds the states between them.
    """

    def __init__(self, interval, token):
        self._interval = interval
        self._token = token
        self._had_v2_auth = self._has_v2_auth

    @property
    def _has_v2_auth(self):
        return self._interval.replica.machine.store.peek_auth_enabled()

    def _lacks_v3_auth(self):
        return (not step.state.accounts.is_enabled for step in self._interval.steps(stale=True))

    @property
    def may_apply(self):
        """Returns whether it has applied at any moment since the request."""
        return self._has_v2_auth and any(self._lacks_v3_auth())

    @property
    def must_apply(self):
        """Returns whether it has applied at every moment since the request."""
        return self._had_v2_auth and all(self._lacks_v3_auth())

    @property
    def may_reject(self):
        return self._token != V2_ROOT_TOKEN and self.may_apply

    @property
    def must_reject(self):
        return self._token != V2_ROOT_TOKEN and self.must_apply

    @property
    def must_admit(self):
        return self._token == V2_ROOT_TOKEN and self.must_apply

    @staticmethod
    def is_root(login):
        return (login.name, login.password) == ("root", PASSWORD)
