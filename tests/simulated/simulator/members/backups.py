"""A shared directory in place of a bucket, whose requests take time and fail."""

import errno
import functools

from tests.simulated.simulator.members.host import Host
from tests.simulated.simulator.system import age, threads
from tests.simulated.simulator.system.process import System
from vard_http._backup.locations.encryption import Identities
from vard_http._backup.locations.local import Draft, LocalDirectory


class Bucket:
    def __init__(self, patch, directory, *, is_encrypted):
        self.directory = directory
        self.failure_rate = 0
        self.publishing = set()
        """These files may be visible already, but their member still awaits the response."""
        self.identity_file = directory.with_name("identity")
        self.identity_file.write_text(age.IDENTITY)
        self.identities = Identities([self.identity_file])
        if is_encrypted:
            age.install(patch)
        directory.mkdir()
        patch.setattr(Draft, "publish", self._tracked(self._unreliable(Draft.publish)))
        for name in ("files", "open", "delete"):
            patch.setattr(LocalDirectory, name, self._unreliable(getattr(LocalDirectory, name)))

    @property
    def files(self):
        """Leaves out unfinished uploads."""
        return sorted(each for each in self.directory.rglob("[!.]*") if each.is_file())

    def _tracked(self, publish):
        @functools.wraps(publish)
        def request(draft):
            self.publishing.add(draft._path)
            try:
                publish(draft)
            finally:
                self.publishing.discard(draft._path)

        return request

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
