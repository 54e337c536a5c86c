"""The state machine with which Hypothesis orders generated requests and the steps between them."""

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    rule,
    run_state_machine_as_test,
)

from tests.e2e.inputs import output
from tests.e2e.inputs.catalog import STREAM_REQUESTS, catalog
from tests.e2e.inputs.client import Client
from tests.e2e.inputs.http_requests import requests_for
from tests.e2e.inputs.system import System
from tests.e2e.inputs.values import AWKWARD, Values
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

HUGE_BYTES = 600_000

USERS = (*AWKWARD[1:], b"x" * 5000)

VARIANTS = (
    (),
    ("--claim-version=3.6.0", "--feature-gates=LeaseCheckpoint=true"),
    (f"--auth-token=jwt,sign-method=HS256,priv-key={__file__}",),  # Any bytes are an HMAC key.
    ("--http-server=builtin",),
    ("--v2-data=v3:/legacy",),
    ("--history-bytes=1000000", "--history-retention=2s", "--log-level=debug"),
)

# One step makes hundreds of choices. That is more than Hypothesis can record, so it draws a seed.
randoms = st.randoms(use_true_random=True)
users = st.just(b"root") | st.sampled_from(range(len(USERS))).map(USERS.__getitem__)


class Inputs(RuleBasedStateMachine):
    system = None

    @initialize(flags=st.sampled_from(VARIANTS))
    def start(self, flags):
        self.system = System(*flags)

    def teardown(self):
        if self.system is not None:
            try:
                self.system.check_logs()  # A member's traceback explains a failure best.
            finally:
                self.system.close()

    def _values(self, random):
        ids = [member.ID for member in self.system.spare_members()]
        return Values(random, HUGE_BYTES, self.system.closed_port, ids)

    def _client(self, random, user):
        if user != b"root":
            self.system.add_user(user)
        return Client(random.choice(self.system.servers), user)

    def _after(self, path, client):
        if "auth" in path.lower():
            client.log_in()
        elif "member" in path.lower():
            self.system.remove_spare_voters()

    @rule(random=randoms, user=users)
    def call_every_rpc(self, random, user):
        values = self._values(random)
        request_types = catalog().request_types
        # The calls that add something are repeated, since the later steps need their data.
        adding = [path for path in request_types if path.endswith(("Put", "Txn", "Add", "Grant"))]
        paths = [*request_types, *adding * 6]
        random.shuffle(paths)
        with self._client(random, user) as client:
            for path in paths:
                count = 4 if path in STREAM_REQUESTS and values.chance(0.5) else 1
                client.attempt(path, *(values.message(request_types[path]) for _ in range(count)))
                self._after(path, client)
            client.attempt("/etcdserverpb.KV/Txn", values.large_txn())

    @rule(random=randoms, user=users)
    def request_every_route(self, random, user):
        values = self._values(random)
        routes = catalog().routes
        routes = [*routes, *[route for route in routes if route.v2 and route.is_subtree] * 3]
        random.shuffle(routes)
        with self._client(random, user) as client:
            for route in routes:
                for request in requests_for(route, values):
                    client.http(request)
                    self._after(request.target, client)

    @rule()
    def disable_auth(self):
        with self.system.root() as root:
            root.do("Auth/AuthDisable", admin.AuthDisableRequest())

    @rule()
    def compact(self):
        revision = self.system.flush_rows()
        with self.system.root() as root:
            root.do("KV/Compact", pb.CompactionRequest(revision))

    @rule()
    def flush_rows(self):
        self.system.flush_rows()

    @rule()
    def restart(self):
        self.system.restart()

    @rule()
    def send_snapshot(self):
        self.system.send_snapshot()

    @rule(as_etcd=st.booleans())
    def back_up_and_restore(self, as_etcd):
        self.system.back_up_and_restore(as_etcd=as_etcd)

    @rule(on_terminal=st.booleans(), output_format=st.sampled_from(("simple", "json")))
    def run_vardctl(self, on_terminal, output_format):
        leader = self.system.cluster.leader()
        output.run_vardctl(leader, on_terminal=on_terminal, output_format=output_format)

    @invariant()
    def members_are_equal_and_report(self):
        self.system.check_members()
        with self.system.root() as root:
            output.read_reports(root)


def run(number, examples, steps):
    """Runs the examples of one seed. It does not shrink: real processes do not replay exactly."""
    options = settings(
        max_examples=examples,
        stateful_step_count=steps,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(seed(number)(lambda: Inputs()), settings=options)
