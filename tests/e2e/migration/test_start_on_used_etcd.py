"""A start on etcd's data serves every key, value, index and member that etcd served last.

Each cluster has committed entries that had no effect, and then meets one fate: none, a restore that
misses a member, a forced start, or a damaged value with or without its alarm. USED_SEEDS=0:50 runs
more. The etcd is the first one on the PATH.
"""

import contextlib
import json
import os
import random
import shutil

import pytest

from tests.e2e.migration.replacement import data_of, replace_program
from tests.harness.clients import v2, v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.wire import FORM
from tests.harness.samples.etcd_content import without_ttl
from tests.harness.samples.etcd_histories import KEEP_ALARMS, content_of, download
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.repairs import force, wait_for_log
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import data_dirs, run

pytestmark = pytest.mark.etcd

SEEDS = range(*map(int, os.environ.get("USED_SEEDS", "0:12").split(":")))
SECRET = "the value that a disk damages"


class Life:
    """Sends requests to etcd. Most of them end up in its log, whether they fail or not."""

    def __init__(self, server, rng, cleanup):
        self.server = server
        self._rng = rng
        self._cleanup = cleanup

    def live(self):
        """Makes each kind of request at least once, in a random order."""
        rejections = [
            self._promote_a_voter,
            self._add_two_learners,
            self._add_a_used_url,
            self._change_an_unknown_member,
            self._put_under_an_alarm,
            self._put_before_its_lease,
            self._fail_in_v2,
        ]
        steps = [*rejections, *self._rng.choices([self._put, *rejections], k=6)]
        self._rng.shuffle(steps)
        for step in steps:
            step()
            self.work_off_a_queue()

    def _post(self, path, **message):
        return v3.post_v3(self.server, path, **message)

    def _rejected(self, path, **message):
        assert "error" in self._post(path, **message)

    def _members(self):
        return self._post("cluster/member/list")["members"]

    def _unused_url(self):
        endpoint = Endpoint()
        self._cleanup.callback(endpoint.release)
        return endpoint.peer_url

    def _promote_a_voter(self):
        voter = self._rng.choice([each for each in self._members() if "name" in each])
        self._rejected("cluster/member/promote", ID=voter["ID"])

    def _add_two_learners(self):
        added = self._post("cluster/member/add", peerURLs=[self._unused_url()], isLearner=True)
        learner = added["member"]["ID"]
        self._rejected("cluster/member/add", peerURLs=[self._unused_url()], isLearner=True)
        if self._rng.random() < 0.5:
            # Some releases then list it as a voter, and so accept another learner.
            self._post("cluster/member/update", ID=learner, peerURLs=[self._unused_url()])
            self._post("cluster/member/add", peerURLs=[self._unused_url()], isLearner=True)
        for member in self._members():
            if "name" not in member:
                self._post("cluster/member/remove", ID=member["ID"])
        self._rejected("cluster/member/remove", ID=learner)

    def _add_a_used_url(self):
        self._rejected("cluster/member/add", peerURLs=[self.server.endpoint.peer_url])

    def _change_an_unknown_member(self):
        self._rejected("cluster/member/update", ID="7", peerURLs=[self._unused_url()])
        self._rejected("cluster/member/remove", ID="7")

    def _put(self):
        v3.put(self.server, f"key{self._rng.randrange(4)}", self._rng.randbytes(4).hex())

    def _put_under_an_alarm(self):
        alarm = {"memberID": "7", "alarm": self._rng.choice(("NOSPACE", "CORRUPT"))}
        self._put()
        self._post("maintenance/alarm", action="ACTIVATE", **alarm)
        # Under NOSPACE this succeeds, and etcd 3.4 then stores its consistent index.
        self._post("kv/deleterange", key=v3.to_base64("key"), range_end=v3.to_base64("kez"))
        self._rejected("kv/put", key=v3.to_base64("rejected"))
        self._post("maintenance/alarm", action="DEACTIVATE", **alarm)

    def _put_before_its_lease(self):
        lease = str(self._rng.getrandbits(60))
        self._rejected("kv/put", key=v3.to_base64("early"), lease=lease)
        self._post("lease/grant", ID=lease, TTL="9000")

    def _fail_in_v2(self):
        v2.write(self.server, "taken", "1")
        with self.server.connect() as connection:
            for method, target in (
                ("PUT", "taken?prevExist=false"),
                ("PUT", "taken?prevIndex=1"),
                ("PUT", "taken/below"),
                ("DELETE", "taken?prevValue=2"),
                ("DELETE", "absent"),
            ):
                assert connection.request(method, f"/v2/keys/{target}", {}).status >= 400

    def work_off_a_queue(self):
        """Sends v2 requests that depend on the indexes which etcd has given out."""
        with self.server.connect() as connection:
            for _ in range(2):
                added = connection.request(
                    "POST", "/v2/keys/jobs", {"Content-Type": FORM}, b"value=j"
                )
            job = json.loads(added.body)["node"]["key"]
            assert connection.request("DELETE", f"/v2/keys{job}").status == 200
        index = v2.write(self.server, "counter", "0")
        v2.write(self.server, "counter", self._rng.randbytes(4).hex(), prevIndex=index)


def data_in(server):
    tree = v2.get(server, "/v2/keys/?recursive=true&sorted=true&quorum=true").body
    return without_ttl(tree), content_of(*download(server))


def members_of(server):
    listed = v3.post_v3(server, "cluster/member/list")["members"]
    return {(each["ID"], *each["peerURLs"], each.get("isLearner")) for each in listed}


def stop(servers, rng):
    for server in servers:
        server.terminate() if rng.random() < 0.3 else server.kill()
    for server in servers:
        server.extra_flags = (*server.extra_flags, *KEEP_ALARMS)


def assert_replaced(servers, rng, meanwhile=lambda: None):
    served = data_in(servers[0]), members_of(servers[0])
    for server in servers:
        assert data_in(server) == served[0]
    stop(servers, rng)
    meanwhile()
    assert_imported(servers, served[0])
    replace_program(servers)
    for server in servers:
        assert (data_in(server), members_of(server)) == served


def assert_imported(servers, served):
    with Server("vard", extra_flags=KEEP_ALARMS) as imported:
        cluster = f"--initial-cluster=default={imported.endpoint.peer_url}"
        run("import", *data_dirs(servers), "--into", data_of(imported), cluster)
        imported.spawn()
        imported.wait_ready()
        assert data_in(imported) == served


def assert_named(old, current, rng):
    """Checks that nobody serves beside the `old` disk, and follows the advice."""
    served = data_in(current[0])
    stop(current, rng)
    everybody = [old, *current]
    failure = run("import", *data_dirs(everybody), "--into", old.directory / "new", status=1)
    assert f"{data_of(old)} disagrees with" in failure
    for server in everybody:
        server.kind = "vard"
    for server in current:
        server.spawn()
    for server in current:
        wait_for_log(server, "must compare their logs")
    old.spawn()  # A forced member that reaches nobody serves alone, as its etcd would.
    for server in everybody:
        wait_for_log(server, f"{old.endpoint.name} disagrees with")
    for server in everybody:
        server.terminate()
        assert not (data_of(server) / "vard.db").exists()
    assert_imported(current, served)


def restore(server, cluster, saved):
    shutil.rmtree(data_of(server))
    etcdctl(
        *("snapshot", "restore", saved, f"--data-dir={data_of(server)}"),
        f"--name={server.endpoint.name}",
        f"--initial-cluster={cluster.initial_cluster}",
        f"--initial-advertise-peer-urls={server.endpoint.peer_url}",
    )


def nothing(cluster, life, rng):
    assert_replaced(cluster.servers, rng)


def restore_that_misses_a_member(cluster, life, rng):
    old, *restored = cluster.servers
    saved = old.directory / "saved.db"
    etcdctl("--endpoints", old.endpoint.client_url, "snapshot", "save", saved)
    for number in range(rng.choice((0, 3))):
        v3.put(old, "after the backup", str(number))
    v2.value_of(old, "counter", quorum=True)
    for server in cluster.servers:
        server.kill()
    for server in restored:
        restore(server, cluster, saved)
        server.spawn()
    life.server = restored[0]
    v2.write_with_retry(life.server, "restored")
    # The new log ends before the old one, or after it.
    for _ in range(rng.choice((1, 40))):
        life.work_off_a_queue()
    for number in range(rng.choice((0, 2))):
        v3.put(life.server, "after the restore", str(number))
    assert_named(old, restored, rng)


def forced_start(cluster, life, rng):
    survivor, *_ = cluster.servers
    for server in cluster.servers:
        server.terminate()
    force(survivor)
    life.live()
    assert_replaced([survivor], rng)


def forced_start_beside_the_others(cluster, life, rng):
    forced, *others = cluster.servers
    for server in cluster.servers:
        server.kill()
    force(forced)
    life.work_off_a_queue()
    forced.kill()
    # The others go on in a later term.
    for _ in range(2):
        for server in cluster.alive():
            server.kill()
        for server in others:
            server.spawn()
        v2.write_with_retry(others[0], "later")
    assert_named(forced, others, rng)


def damaged_value(cluster, life, rng, *, has_alarm=False):
    # Among equal logs, the highest ID is imported.
    damaged = max(cluster.servers, key=lambda server: int(server.endpoint.member_id, 16))
    v3.put(damaged, "secret", SECRET)
    v3.put(damaged, "later", "1")
    revision = v3.post_v3(damaged, "kv/deleterange", key=v3.to_base64("later"))["header"][
        "revision"
    ]
    if rng.random() < 0.5:
        v3.post_v3(damaged, "kv/compaction", revision=revision, physical=True)

    if has_alarm:
        member = str(int(damaged.endpoint.member_id, 16))
        v3.post_v3(
            damaged, "maintenance/alarm", action="ACTIVATE", memberID=member, alarm="CORRUPT"
        )

    def damage():
        database = data_of(damaged) / "member/snap/db"
        content = database.read_bytes()
        assert SECRET.encode() in content
        database.write_bytes(content.replace(SECRET.encode(), SECRET.upper().encode()))

    assert_replaced(cluster.servers, rng, damage)
    warning = f"the directory of {damaged.endpoint.name} is left out"
    assert any(warning in server.log() for server in cluster.servers)


def damaged_value_with_its_alarm(cluster, life, rng):
    damaged_value(cluster, life, rng, has_alarm=True)


FATES = (
    nothing,
    restore_that_misses_a_member,
    damaged_value,
    forced_start,
    forced_start_beside_the_others,
    damaged_value_with_its_alarm,
)


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.ci] * (seed in (1, 2))) for seed in SEEDS]
)
def test_what_etcd_served_last_is_served_or_the_directory_that_disagrees_is_named(seed):
    rng = random.Random(seed)
    flags = [NO_RECONFIG_CHECK, f"--snapshot-count={rng.choice((50, 100_000))}"]
    with running_cluster("etcd", 3, flags) as cluster, contextlib.ExitStack() as cleanup:
        life = Life(cluster.servers[0], rng, cleanup)
        life.live()
        FATES[seed % len(FATES)](cluster, life, rng)


def test_two_directories_without_a_common_entry_are_not_taken_for_one_history(tmp_path):
    with running_cluster("etcd", 3, [STABLE_LEADER, "--snapshot-count=20"]) as cluster:
        old, restored, _ = cluster.servers
        saved = tmp_path / "saved.db"
        etcdctl("--endpoints", old.endpoint.client_url, "snapshot", "save", saved)
        for _ in range(70):  # These fill the first file of the log.
            v3.put(old, "large", "v" * 1_000_000)
        for number in range(40):
            v2.write(old, "small", str(number))
        for server in cluster.servers:
            server.terminate()
        restore(restored, cluster, saved)
        both = ("import", *data_dirs([old, restored]), "--into", tmp_path / "new")
        assert "may have been restored or forced since" in run(*both, status=1)


def test_a_put_that_a_forced_start_has_left_only_in_the_database_is_no_damage():
    with running_cluster("etcd", 3, [STABLE_LEADER]) as cluster:
        survivor, lost = cluster.leader(), cluster.followers()
        for value in ("first", "last"):
            v3.put(survivor, "key", value)
        # This stores the last put in the database. The log does not yet say that it is committed.
        assert "error" not in v3.post_v3(survivor, "maintenance/defragment")
        for server in (survivor, *lost):
            server.kill()
        force(survivor)
        assert v3.get(survivor, "key") == "last"
        survivor.terminate()
        replace_program([survivor])
        assert v3.get(survivor, "key") == "last"
