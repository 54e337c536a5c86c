"""Runs an embedded member once, and reports its progress to other threads."""

import asyncio
import socket
from concurrent.futures import Future
from pathlib import Path

from vard_http._config.log.setup import embedded_log
from vard_http._replica import StartError
from vard_http._server.member import Member
from vard_http._storage.lock import LOCK_FILE
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger
from vard_http.embed._forks import closed_in_children

log = Logger("embed")


class Run:
    """The life of one `Member`, from its start until it stops, is killed or fails.

    Any thread may wait for the futures, which receive the error if the start fails. The methods
    must be called within the member's event loop.
    """

    def __init__(self, member: Member) -> None:
        self.member = member
        self.loaded = _uncancellable_future()
        """Completes when the member has bound its ports and opened its data directory.

        A new member of a cluster may open it only later, because that needs the other members.
        """
        self.serving = _uncancellable_future()
        """Completes when the member serves clients."""
        self._ending = asyncio.Event()

    @property
    def is_ending(self) -> bool:
        """Returns whether the member has stopped or is about to."""
        return self._ending.is_set()

    async def run(self) -> None:
        """Runs the member until it has stopped. Raises the error if it fails after its start."""
        failure: BaseException | None = None
        config = self.member.config
        lock = Path(config.data_dir, LOCK_FILE)
        try:
            with embedded_log(config), closed_in_children(self._listeners, lock):
                await self._serve_until_stopped()
        except Exception as error:
            failure = error
            if self.serving.done():
                raise
        finally:
            self._ending.set()
            for step in (self.loaded, self.serving):
                if not step.done():
                    step.set_exception(failure or StartError("the member stopped while starting"))

    def stop(self) -> None:
        """Makes `run` transfer the leadership, if the member has it, and stop the member."""
        self._ending.set()

    def kill(self) -> None:
        """Halts the member immediately, and makes `run` release its resources."""
        self.member.halt()
        self._ending.set()

    def _listeners(self) -> list[socket.socket]:
        return [bound.socket for sockets in self.member.sockets.values() for bound in sockets]

    async def _serve_until_stopped(self) -> None:
        serving = asyncio.create_task(self._serve())
        serving.add_done_callback(lambda _: self._ending.set())
        try:
            await self._ending.wait()
        finally:
            serving.cancel()
            await asyncio.wait([serving])
            await self.member.stop()
        if not serving.cancelled() and (error := serving.exception()):
            log.critical(str(error))
            raise error

    async def _serve(self) -> None:
        """Starts the member, and returns if it is removed from the cluster."""
        for warning in self.member.config.warnings:
            log.warning(warning)
        while True:
            try:
                return await self._serve_once(self.member)
            except Exception as error:
                # Once the member has served, the host program may hold references into it.
                if self.serving.done() or (successor := self.member.successor(error)) is None:
                    raise
            await self.member.stop()
            self.member = successor

    async def _serve_once(self, member: Member) -> None:
        member.bind()
        if member.may_wait_for_peers and not self.loaded.done():
            self.loaded.set_result(None)
        await member.discover()
        member.load()
        if not self.loaded.done():
            self.loaded.set_result(None)
        if not await member.serve():
            raise StartError("the member has been permanently removed from the cluster")
        self.serving.set_result(None)
        await shielded(member.finished)


def _uncancellable_future() -> Future[None]:
    """Returns a future that stays pending if a task that awaits it is cancelled."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future
