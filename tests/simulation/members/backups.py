"""A shared directory in place of a bucket, and a client that relies on the backup's status."""

import asyncio
import errno
import functools
import math
import re

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.host import Host
from tests.simulation.members.site import Site
from tests.simulation.system import threads
from tests.simulation.system.process import System
from vard_http.backup.errors import TransferError
from vard_http.backup.history_tag import tag_of
from vard_http.backup.new_cluster import make_data_directory, plan_cluster
from vard_http.backup.places.encryption import Identities
from vard_http.backup.places.local import Draft, LocalDirectory
from vard_http.backup.places.transfer import Source
from vard_http.backup.recovery.restore import read_place
from vard_http.backup.recovery.target import Target
from vard_http.pb import messages as pb

CLOCK_ERROR_SECONDS = 2
"""The members' clocks, by which they compute the age, drift apart by less during a run."""


class Bucket:
    def __init__(self, patch, directory):
        self.directory = directory
        self.failure_rate = 0
        directory.mkdir()
        patch.setattr(Draft, "publish", self._unreliable(Draft.publish))
        for name in ("files", "open", "delete"):
            patch.setattr(LocalDirectory, name, self._unreliable(getattr(LocalDirectory, name)))

    def _unreliable(self, method):
        """A request may also fail after it has taken effect."""

        @functools.wraps(method)
        def request(*arguments, **options):
            self._transmit()
            result = method(*arguments, **options)
            self._transmit()
            return result

        return request

    def _transmit(self):
        process = System.running
        if isinstance(process.machine, Host):
            threads.sleep(process.rng.choice((1000, 50_000)))
            if process.rng.random() < self.failure_rate:
                raise OSError(errno.EIO, "the bucket fails")


def _read_newest(source, cluster, directory):
    """Until a gap has its full backup, a restore fails and names the last state before the gap."""
    try:
        return read_place(source, Target(), cluster, directory)
    except TransferError as error:
        advice = re.search(r"give --to-revision (\d+) --cluster (\S+)", str(error))
        if advice is None:
            raise
        return read_place(source, Target(int(advice[1])), advice[2], directory)


async def restore_drill(world, host, rng):
    """Restores the newest state on a spare machine, and compares it with the cluster's."""
    await asyncio.sleep(rng.uniform(2, 8))
    host = world.site.any_host()
    replica = host.replica
    asked_at = asyncio.get_running_loop().time()
    await world.ledger.check(host)  # A member that is cut off does not know of the latest writes.
    metrics = await world.api.request(host, "GET", "/metrics")
    age = re.search(rb"(?m)^vard_backup_age_seconds (.*)", metrics)
    if age is None or math.isinf(float(age[1])) or host.replica is not replica:
        raise Failed("nothing is promised")
    promised = world.ledger.acknowledged_before(asked_at - float(age[1]) - CLOCK_ERROR_SECONDS)
    promised &= world.ledger.acknowledged[replica.history_id]
    if not world.has_good_clocks:
        promised = set()

    drill = Site(world, "d", "127.0.3", 1, {})
    (spare,) = drill.hosts
    source = Source(LocalDirectory(world.bucket.directory), Identities(()))
    history = f"{replica.cluster_id:x}-{tag_of(replica.history_guard.claim().history):x}"
    choice = history if world.operator.has_forked else ""
    try:
        content = _read_newest(source, choice, spare.directory)
    except TransferError as error:
        require(False, "good_backups_restore", error)
    plan = plan_cluster(spare.name, drill.initial_cluster, "", content)
    make_data_directory(spare.directory, plan, content)
    spare.start()
    try:
        await drill.until_serving()
        await world.ledger.check(spare, promised)
        request = pb.RangeRequest(b"a", b"z", revision=content.revision)
        restored = await world.api.call(spare, "KV/Range", request, pb.RangeResponse)
        original = await world.api.call(host, "KV/Range", request, pb.RangeResponse)
        is_exact = restored.kvs == original.kvs or host.replica is not replica
        require(is_exact, "restores_are_exact", f"revision {content.revision}")
    finally:
        spare.set_disk({})
