"""`Server`, a member that runs inside the calling program."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self, Unpack

import uvloop

from vard_http._config import Config
from vard_http._config.urls import address_of
from vard_http._gocompat.host_port import split_host_port
from vard_http._server.member import Member
from vard_http._util.at_exit import release_at_exit
from vard_http.embed.addresses import local_url, with_addresses
from vard_http.embed.keywords import format_settings, make_config
from vard_http.embed.resources import temporary_directory
from vard_http.embed.run import Run
from vard_http.embed.settings import Settings
from vard_http.embed.threads import LoopThread, call_in_thread

if TYPE_CHECKING:
    from aiohttp import web


class _RunInThread(NamedTuple):
    run: Run
    thread: LoopThread
    ended: Future[None]


class _RunInTask(NamedTuple):
    run: Run
    ended: asyncio.Task[None]


class Server:
    """An etcd-compatible server inside this process, for `with` or `async with`.

    By default it listens on free loopback ports and stores its data in a temporary directory. Each
    flag of `vard-http` is a keyword argument, such as `quota_backend_bytes=1 << 20`. Environment
    variables are not read.

    The server has its own thread and event loop, so any client may call it from any thread, even a
    blocking client from a coroutine. With `shared_loop` it runs on the event loop of the
    `async with` statement instead. That makes `member` available, but a blocking call to the server
    from that loop would never return.

    At each start, `configure_app` gets the aiohttp application of the server's own ports, and may
    add middlewares, routes and signal handlers. These run on the server's event loop.

    Use the methods from one thread at a time. They block until they have taken effect.
    """

    def __init__(
        self,
        *,
        data_dir: str | PathLike[str] | None = None,
        shared_loop: bool = False,
        configure_app: Callable[[web.Application], object] | None = None,
        **settings: Unpack[Settings],
    ) -> None:
        """Creates a server without starting it.

        Raises TypeError for an unknown setting, or for a value of the wrong type.
        """
        self._settings = format_settings(settings)
        if data_dir is not None:
            self._settings["data_dir"] = str(Path(data_dir).absolute())
        if configure_app is not None and self._settings.get("http_server") == "builtin":
            raise ValueError('configure_app needs http_server="aiohttp"')
        self._configure_app = configure_app
        self._shared_loop = shared_loop
        self._resources = ExitStack()
        self._is_open = False
        self._config: Config | None = None
        self._in_thread: _RunInThread | None = None
        self._in_task: _RunInTask | None = None

    def __repr__(self) -> str:
        where = f" {self.name} at {self.endpoint}" if self._config else ""
        state = "paused" if self.is_paused else "running" if self.is_running else "stopped"
        return f"<{type(self).__name__}{where}, {state}>"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        self._require_stopped()
        try:
            run = self._launch_in_task() if self._shared_loop else self._launch_in_thread()
            await asyncio.wrap_future(run.serving)
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        in_task = self._in_task
        self._in_task = None
        try:
            if in_task is not None:
                in_task.run.stop()
                await in_task.ended
        finally:
            await call_in_thread(self.close)

    # These properties are known from the first start on, and a restart does not change them.

    @property
    def config(self) -> Config:
        """Returns all settings, with the ports and the directory that were chosen."""
        if self._config is None:
            raise RuntimeError("the server has not been started: use `with`, or call start()")
        return self._config

    @property
    def name(self) -> str:
        """Returns the member's name."""
        return self.config.name

    @property
    def data_dir(self) -> Path:
        """Returns the data directory."""
        return Path(self.config.data_dir)

    @property
    def endpoints(self) -> list[str]:
        """Returns the URLs at which the server serves gRPC and HTTP clients."""
        return [local_url(url) for url in self.config.listen_client_urls]

    @property
    def endpoint(self) -> str:
        """Returns the first of `endpoints`, such as `http://127.0.0.1:41235`."""
        return self.endpoints[0]

    @property
    def address(self) -> str:
        """Returns the `host:port` that gRPC libraries expect.

        It is that of `endpoint`, unless `listen_grpc_urls` gives gRPC a listener of its own.
        """
        return address_of(local_url((*self.config.listen_grpc_urls, self.endpoint)[0]))

    @property
    def host(self) -> str:
        """Returns the host of `endpoint`."""
        return split_host_port(address_of(self.endpoint))[0]

    @property
    def port(self) -> int:
        """Returns the port of `endpoint`."""
        return int(split_host_port(address_of(self.endpoint))[1])

    # These properties describe the current state.

    @property
    def is_running(self) -> bool:
        """Returns whether the server has been started, and has neither stopped nor been paused."""
        current = self._in_thread or self._in_task
        return current is not None and not current.run.is_ending and not self.is_paused

    @property
    def is_paused(self) -> bool:
        """Returns whether the server is between `pause` and `resume`."""
        return self._in_thread is not None and self._in_thread.thread.is_paused

    @property
    def member(self) -> Member:
        """Returns the member for `create_app`. It belongs to the event loop of `async with`."""
        if self._in_task is None:
            raise RuntimeError(
                "a member can be used only within its event loop:"
                " run the server with `async with Server(shared_loop=True)`"
            )
        return self._in_task.run.member

    # These methods control the server.

    def start(self) -> None:
        """Starts the server and waits until it serves clients, which takes a quorum.

        If that fails, the server is left as it was. Raises ConfigError for an invalid setting,
        OSError if a port is in use, and StorageError if the data directory cannot be used.
        """
        self._require_own_thread()
        self._require_stopped()
        undo = self.kill if self._is_open else self.close
        try:
            self._wait_until_started(self._launch_in_thread())
        except BaseException:
            undo()
            raise

    def stop(self) -> None:
        """Stops the server as SIGTERM would: a leader first transfers its leadership.

        Its ports and its data remain for `start`. If the server had failed by itself, for example
        because of its disk, that error is raised.
        """
        self._end(Run.stop)

    def kill(self) -> None:
        """Stops the server as a crash would: no more responses, and all connections break.

        Its ports and its data remain for `start`.
        """
        self._end(Run.kill)

    def restart(self) -> None:
        """Stops the server if it is running, and starts it on the same ports and data."""
        self.stop()
        self.start()

    def pause(self) -> None:
        """Freezes the server as SIGSTOP would. Its connections stay open, but nothing happens."""
        self._require_own_thread()
        if self._in_thread is None:
            raise RuntimeError(f"cannot pause {self!r}")
        self._in_thread.thread.pause()

    def resume(self) -> None:
        """Lets a paused server continue. It then handles what has arrived in the meantime."""
        if self._in_thread is not None:
            self._in_thread.thread.resume()

    def close(self) -> None:
        """Stops the server, releases its ports, and deletes its data if they are temporary."""
        if self._in_task is not None:
            self._require_own_thread()
        self._is_open = False
        self._resources.close()

    def _wait_until_started(self, run: Run) -> None:
        run.serving.result()

    def _require_own_thread(self) -> None:
        if self._shared_loop:
            raise RuntimeError("a server with shared_loop=True supports only `async with`")

    def _require_stopped(self) -> None:
        if self.is_running or self.is_paused:
            raise RuntimeError(f"cannot start {self!r}")

    def _open(self) -> Config:
        """Chooses the ports and the data directory, unless an earlier start has done so."""
        if not self._is_open:
            self._is_open = True
            release_at_exit(self._resources)
            settings = with_addresses(self._settings, self._resources)
            if "data_dir" not in settings:
                settings["data_dir"] = str(temporary_directory(self._resources))
            self._config = make_config(settings)
            if not self._shared_loop:
                self._resources.callback(self.stop)
        return self.config

    def _make_member(self) -> Member:
        return Member(self._open(), configure_app=self._configure_app)

    def _launch_in_thread(self) -> Run:
        self.stop()  # The previous run may have ended by itself, which leaves its thread idle.
        run = Run(self._make_member())
        thread = LoopThread(f"vard-http {self.name}", uvloop.new_event_loop)
        self._in_thread = _RunInThread(run, thread, thread.submit(run.run()))
        return run

    def _launch_in_task(self) -> Run:
        run = Run(self._make_member())
        self._in_task = _RunInTask(run, asyncio.create_task(run.run()))
        return run

    def _end(self, end: Callable[[Run], None]) -> None:
        """Calls `end` within the server's thread, and waits until that thread has ended."""
        self._require_own_thread()
        if self._in_thread is None:
            return
        run, thread, ended = self._in_thread
        thread.call_soon(lambda: end(run))
        # If Ctrl-C interrupts this wait, the run stays recorded, and `close` waits again.
        ended.exception()
        self._in_thread = None
        thread.close()
        ended.result()
