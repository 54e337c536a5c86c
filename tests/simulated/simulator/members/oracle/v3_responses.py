"""Checks the response to one v3 request, or its rejection."""

import functools
import math

import bcrypt
from msgspec.structs import replace

from tests.simulated.simulator.durability import Violation, require
from tests.simulated.simulator.members.api import V2_ROOT_TOKEN
from tests.simulated.simulator.members.oracle import old_limits
from tests.simulated.simulator.members.oracle.steps import Interval
from tests.simulated.simulator.members.oracle.v2_root import REMEDY, V2RootRule
from tests.simulated.simulator.model import accounts, keys, permissions, v3
from tests.simulated.simulator.model.state import Rejected, kind_of, response, without
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._protobuf.protobuf import encode
from vard_http.raft import NOBODY

INVALID_TOKEN = "invalid auth token"

MAX_JUMPS_SECONDS = 60
"""The jumps of one monotonic clock add up to less."""

_UNAUTHORIZED = (permissions.ANONYMOUS, permissions.DENIED)
_LOCK_KINDS = ("Lock", "Unlock", "Campaign", "Proclaim", "Resign", "Leader")
_PUBLIC_KINDS = ("Authenticate", "AuthStatus")
_NO_EXACT_REVISION = ("Alarm", "LeaseKeepAlive", "LeaseTimeToLive")


class V3Call:
    """Create it just before the request is sent."""

    def __init__(self, order, host, request, token):
        self._order = order
        self._world = order.world
        self._host = host
        self._request = request
        self._kind = kind_of(request)
        self._token = token
        self._leaders_seen = host.leaders_seen
        self._known_tokens = host.tokens
        self._token_used_at = host.tokens.get(token)
        self._sent_at = order.world.system.scheduler.now
        self._interval = interval = Interval(order, host)
        self._v2_root = V2RootRule(interval, token)
        self._is_kv_write = self._kind in v3.KV_KINDS and v3.is_write(request)
        if self._is_kv_write:
            order.unapplied[encode(request)] += 1
        if self._kind == "LeaseTimeToLive" and interval.own:
            lease = interval.first.state.leases.get(request.ID)
            self._earliest_end = order.lease_times.earliest_end(interval.branch, lease)

    @property
    def _is_on_standby(self):
        return self._interval.own is None or self._interval.replica.mvcc.is_standby

    def responded(self, fields):
        self._check_v2_root()
        if self._is_on_standby:
            self._check_on_standby(fields)
        elif self._kind == "Authenticate":
            self._check_login(fields["token"])
        elif v3.knows(self._request):
            self._check_by_model(fields)
            self._record_use_of_token()
        elif self._kind in _LOCK_KINDS:
            self._check_lock(fields)
        else:
            require(None in self._authorizations(stale=True), "permissions_hold", self._request)
            self._check_maintenance(fields)
        self._world.count("checked operation")

    def rejected(self, text):
        """Takes only errors which say that the request has had no effect."""
        text = text.rpartition(": ")[2]
        if self._is_on_standby or self._kind in _LOCK_KINDS:
            return
        if self._is_kv_write:
            self._order.use_up(self._request)
        if not self._is_justified(text):
            self._fail(text)
        self._world.count("checked operation")
        if text.startswith(REMEDY):
            self._world.count("v3 needs v2's root")
        self._world.count(f"rejected: {text}" if text in _UNAUTHORIZED else "rejected")

    @property
    def has_lacked_permission(self):
        """Returns whether any state since the request has forbidden it to its user."""
        return self._v2_root.may_reject or any(self._authorizations(stale=True))

    @property
    def has_outlived_password(self):
        """Returns whether the user of the token has got a new password since the request."""
        states = [step.state.accounts.users for step in self._interval.steps(stale=True)]
        return any(
            len({users[name].password_hash for users in states if name in users}) > 1
            for name in self._users
        )

    def _check_v2_root(self):
        if self._kind not in _PUBLIC_KINDS and not self._is_on_standby:
            require(not self._v2_root.must_reject, "permissions_hold", self._request)
            if self._v2_root.must_admit:
                self._world.count("v3 admits v2's root")

    def _record_use_of_token(self):
        if self._token_used_at and self._kind in v3.KV_KINDS and "" not in self._users:
            known = self._known_tokens
            known[self._token] = max(known[self._token], self._sent_at / SECOND)

    @property
    def _is_token_fresh(self):
        world = self._world
        if self._token_used_at is None:
            return False
        idle_seconds = (world.seconds - self._token_used_at) * (1 + world.choices.skew)
        if world.has_clock_jumps:
            idle_seconds += MAX_JUMPS_SECONDS
        return idle_seconds < 0.99 * world.choices.token_seconds

    @property
    def _could_catch_up(self):
        """A member that cannot do so rejects a caller by its own state."""
        world = self._world
        if not world.is_in_situation:
            return world.choices.calm
        is_prompt = world.system.scheduler.now - self._sent_at < SECOND
        host = self._host
        has_leader = host.is_serving and host.replica.leader != NOBODY
        return is_prompt and has_leader and host.leaders_seen == self._leaders_seen

    def _is_justified(self, text):
        request = self._request
        stale = not (self._could_catch_up and v3.knows(request)) or self._may_be_stale
        if text.startswith(REMEDY):
            return self._v2_root.may_reject
        if text == INVALID_TOKEN and self._v2_root.must_admit:
            return False
        if text == INVALID_TOKEN:
            states = [step.state.accounts for step in self._interval.steps(stale=True)]
            return not (self._is_token_fresh and all(self._token in each.tokens for each in states))
        if self._kind == "Authenticate":
            return text in self._login_rejections()
        if text == v3.CORRUPT and self._kind.startswith("Auth"):
            steps = self._interval.steps(stale=True)
            return any(is_hand_back_fence(each) for step in steps for _, each in step.state.alarms)
        if text == v3.NO_SPACE and self._kind.startswith("Auth"):
            has_alarm = any(step.state.alarms for step in self._interval.steps(stale=True))
            return has_alarm or self._world.may_lack_space
        if text == v3.NO_SPACE and self._world.may_lack_space:
            return v3.needs_space(request)
        if text in (old_limits.TOO_MANY_KEYS, old_limits.TOO_MANY_VALUES):
            self._world.count("old limit exceeded")
            states = (step.state for step in self._interval.steps(stale=True))
            found = (_rejection(old_limits.check, state, request) for state in states)
            return self._world.choices.old_kinds and text in found
        if text == self._validation_error() or text in self._authorizations(stale=stale):
            return True
        if not v3.knows(request):
            return text not in _UNAUTHORIZED
        return text in self._unchanging_outcomes(self._interval.steps(stale=self._may_be_stale))

    def _validation_error(self):
        return self._kind in v3.KV_KINDS and _rejection(keys.validate, self._request)

    @property
    def _may_be_stale(self):
        request = self._request
        if self._kind == "Txn" and not self._is_kv_write:
            reads = keys.requests_in([*request.success, *request.failure])
            return all(each.serializable for each in reads)
        return self._kind == "LeaseLeases" or getattr(request, "serializable", False)

    @functools.cached_property
    def _users(self):
        """A member resolves the token by its own state, and may ignore it while auth is off."""
        if not self._token:
            return [""]
        states = [step.state.accounts for step in self._interval.steps(stale=True)]
        users = {each.tokens.get(self._token) if each.is_enabled else "" for each in states}
        return sorted(users - {None})

    def _authorizations(self, *, stale):
        for step in self._interval.steps(stale=stale):
            for user in self._users:
                yield _rejection(permissions.authorize, step.state, self._request, user)

    def _unchanging_outcomes(self, steps):
        users = self._users
        # In a script, the leader always checks the permission again.
        may_skip_check = self._kind == "LeaseKeepAlive" and not self._world.is_in_situation
        if may_skip_check and None in self._authorizations(stale=True):
            users = [*users, None]  # It is authorized where it arrives, and then forwarded.
        for step in steps:
            for user in users:
                try:
                    state, fields = v3.execute(step.state, self._request, user)
                except Rejected as error:
                    yield str(error)
                else:
                    if state is step.state:
                        yield self._comparable(fields)

    def _comparable(self, fields):
        if self._kind == "LeaseTimeToLive":
            fields = without(fields, "TTL")
        if "leases" in fields:
            fields = fields | {"leases": sorted(fields["leases"], key=lambda each: each["ID"])}
        return without(fields, "revision") if self._kind in _NO_EXACT_REVISION else fields

    def _check_by_model(self, fields):
        require(not self._validation_error(), "invalid_requests_fail", self._request)
        steps = self._interval.steps(stale=self._may_be_stale)
        outcome = self._comparable(fields)
        revision = outcome.get("revision")
        likely = [step for step in steps if revision in (None, step.state.latest.number)]
        effects = [step for step in likely if step is not steps[0] and self._is_own(step, outcome)]
        if effects and self._is_kv_write:
            effects[0].is_acknowledged = True
        elif not effects:
            if outcome not in self._unchanging_outcomes(likely):
                self._fail(outcome)
            if self._is_kv_write:
                self._order.use_up(self._request)
        if self._kind in ("LeaseGrant", "LeaseKeepAlive", "LeaseTimeToLive"):
            self._check_lease(fields, effects or steps)

    def _is_own(self, step, outcome):
        sent = self._request
        logged = step.request
        if type(logged) is not type(sent) or step.is_acknowledged or step.user not in self._users:
            return False
        if self._kind == "LeaseGrant":
            shortest = math.ceil(1.5 * self._world.choices.election_ms / 1000)
            sent = replace(sent, ID=sent.ID or logged.ID, TTL=max(sent.TTL, shortest))
        elif hasattr(sent, "password") and _matches(sent.password, logged.hashedPassword.encode()):
            sent = replace(sent, password="", hashedPassword=logged.hashedPassword)
        return self._comparable(step.response) == outcome and encode(sent) == encode(logged)

    def _check_lease(self, fields, steps):
        leases = {step.state.leases.get(fields["ID"]) for step in steps}
        if len(leases - {None}) != 1:
            return  # If the ID was granted again meanwhile, the response may be of either lease.
        (lease,) = leases - {None}
        times = self._order.lease_times
        if "grantedTTL" in fields:
            times.check_remaining(lease, fields.get("TTL", 0), self._earliest_end)
        elif fields.get("TTL", 0) > 0:
            times.renewed(self._interval.branch, lease, self._sent_at)

    def _check_login(self, token):
        owners = [step.state.accounts.tokens.get(token) for step in self._interval.steps()]
        if token == V2_ROOT_TOKEN:
            is_right = self._v2_root.may_apply and self._v2_root.is_root(self._request)
        else:
            is_right = None in self._login_rejections() and self._request.name in owners
        require(is_right, "permissions_hold", self._request)

    def _login_rejections(self):
        """A login also fails if the password is set between its check and its log entry."""
        if self._v2_root.may_apply and not self._v2_root.is_root(self._request):
            yield accounts.WRONG_PASSWORD
        if self._v2_root.must_apply:
            return
        name = self._request.name
        first = self._interval.first.state.accounts.users.get(name)
        for step in self._interval.steps():
            user = step.state.accounts.users.get(name)
            is_right = user and _matches(self._request.password, user.password_hash)
            if not step.state.accounts.is_enabled:
                yield accounts.DISABLED
            elif is_right:
                yield None
            if not is_right or user != first:
                yield accounts.WRONG_PASSWORD

    def _check_lock(self, fields):
        """The key with the lowest `create_revision` holds a lock, or leads an election."""
        request = self._request
        states = [step.state.latest.keys for step in self._interval.steps()]
        match self._kind:
            case "Lock" | "Campaign":
                key = b"%b/%x" % (request.name, request.lease)
                owners = [_owner(each, request.name) for each in states]
                is_right = key == fields.get("leader", fields)["key"]
                is_right &= any(each and each.key == key for each in owners)
                self._world.count("lease holds lock")
            case "Leader":
                is_right = any(_owner(each, request.name) == fields["kv"] for each in states)
            case "Proclaim":
                kvs = filter(None, (each.get(request.leader.key) for each in states))
                expected = (request.value, request.leader.rev)
                is_right = any((kv.value, kv.create_revision) == expected for kv in kvs)
            case _:
                key = getattr(request, "leader", request).key
                is_right = any(key not in each for each in states)
        require(is_right, "lock_held_once", (request, fields))

    def _check_maintenance(self, fields):
        if self._kind not in ("Status", "HashKV"):
            return
        revisions = [step.state.latest.number for step in self._interval.steps(stale=True)]
        require(fields["revision"] in revisions, "output_correct", fields)
        if self._kind == "HashKV":
            hashed = (self._request.revision or fields["revision"], fields["compact_revision"])
            known = self._order.hashes.setdefault((self._interval.branch, hashed), fields["hash"])
            require(known == fields["hash"], "hashes_agree", hashed)

    def _check_on_standby(self, fields):
        """Its keys are those that the source had at the same revision."""
        if not self._interval.replica.mvcc.is_standby:
            return  # It has been promoted meanwhile.
        require(not v3.is_write(self._request), "one_cluster_serves", self._request)
        if self._kind == "Range" and self._order.source and self._host.site is self._world.standby:
            require(self._request.serializable, "one_cluster_serves", self._request)
            source = self._order.source.state
            state = source._replace(latest=source.latest.at(fields["revision"]), compacted=-1)
            _, expected = v3.execute(state, self._request, None)
            require(fields == expected, "the_standby_is_exact", f"{fields}, not {expected}")

    def _fail(self, outcome):
        steps = self._interval.steps(stale=True)
        possible = list(self._unchanging_outcomes(steps)) if v3.knows(self._request) else []
        name = "linearizable" if outcome in possible else "output_correct"
        expected = response(
            unchanged=possible[-1:],
            changed=[step.response for step in steps if step.request == self._request],
        )
        raise Violation(
            f"{name}: {self._host.name} gives {self._users} {outcome}, not {expected},"
            f" for {self._request}"
        )


def _rejection(check, *arguments):
    try:
        return check(*arguments)
    except Rejected as error:
        return str(error)


def _owner(kvs, name):
    waiters = (kv for key, kv in kvs.items() if key.startswith(name + b"/"))
    return min(waiters, key=lambda kv: kv.create_revision, default=None)


@functools.lru_cache(100)
def _matches(password, password_hash):
    return bcrypt.checkpw(password.encode(), password_hash)
