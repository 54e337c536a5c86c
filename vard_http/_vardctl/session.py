"""Holds the global options of a vardctl run and builds API clients from them."""

import math
import os
import re
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final
from urllib.parse import urlsplit

import click

from vard_http._util.invisible import describe_invisible
from vard_http._util.shell import shell_word
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    explain,
    is_refused,
    is_v2_disabled,
    prompt_password,
)
from vard_http.client import ApiError, Client, ClientError, ClusterUnavailable, Member, Tls, v3
from vard_http.client.base import BaseClient
from vard_http.client.requests import Call, Request
from vard_http.client.transport.discovery import DiscoveryFailed, discover_endpoints
from vard_http.client.transport.endpoints import DEFAULT_TLS_ENDPOINT
from vard_http.client.transport.exchange import Operation

DEFAULT_ENDPOINTS: Final = "http://127.0.0.1:2379,http://127.0.0.1:4001"

V2: Final = "2"
V3: Final = "3"
"""The values of `--api`."""

_ALL_HTTP_STATUSES: Final = range(600)

_PASSWORD_FIELD: Final = re.compile(r'"password": ?"(?:[^"\\]|\\.)*"')
"""Matches the password in the JSON of a login, or of a change to a user, in either API."""


@dataclass(frozen=True)
class Options:
    """Holds the global options under the names of their flags. A string is empty if it is unset.

    `endpoints` is comma-separated. Timeouts are in seconds, and a `timeout` of 0 means no limit.
    """

    context: str = ""
    api: str = ""
    debug: bool = False
    no_sync: bool = False
    output: str = "simple"
    endpoints: str = ""
    discovery_srv: str = ""
    discovery_srv_name: str = ""
    insecure_discovery: bool = False
    cert_file: str = ""
    key_file: str = ""
    ca_file: str = ""
    insecure_skip_tls_verify: bool = False
    username: str = ""
    password: str = field(default="", repr=False)
    timeout: float = 2.0
    total_timeout: float = 5.0
    json: bool = False

    @property
    def uses_tls(self) -> bool:
        """Returns whether there is a TLS option, which makes https the default scheme."""
        return bool(self.ca_file or self.cert_file or self.insecure_skip_tls_verify)

    @property
    def default_endpoints(self) -> str:
        """Returns the endpoints that apply if `endpoints` is empty."""
        return f"{DEFAULT_TLS_ENDPOINT},{DEFAULT_ENDPOINTS}" if self.uses_tls else DEFAULT_ENDPOINTS


class Session:
    """Gives a command its options and clients.

    DNS lookups, password prompts and connections happen only when a command needs them. A client
    that has credentials uses a URL other than the endpoints only after it has seen their cluster ID
    there. Two clusters can have the same ID, so a command that walks the members uses `locate`.
    """

    def __init__(self, options: Options) -> None:
        self.options = options

    @cached_property
    def endpoints(self) -> tuple[str, ...]:
        """Returns the client URLs from DNS, or else from the options. Raises CommandError."""
        options = self.options
        if options.discovery_srv:
            domain, name = options.discovery_srv, options.discovery_srv_name
            try:
                return tuple(discover_endpoints(domain, name, insecure=options.insecure_discovery))
            except DiscoveryFailed as error:
                raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
        listed = (options.endpoints or options.default_endpoints).split(",")
        endpoints = [endpoint.strip() for endpoint in listed if endpoint.strip()]
        if not endpoints:
            raise command_error(ExitCode.BAD_ARGUMENTS, "the list of endpoints is empty")
        scheme = "https" if self.options.uses_tls else "http"
        return tuple(_normalize_endpoint(endpoint, scheme) for endpoint in endpoints)

    @cached_property
    def credentials(self) -> tuple[str, str] | None:
        """Returns the user name and password, and prompts for the password if necessary."""
        name, colon, password = self.options.username.partition(":")
        if name and not colon:
            password = self.options.password or prompt_password("Password", name)
        if name and (character := describe_invisible(password)):
            # It is still sent, because a user who has such a password must be able to change it.
            echo(f"Warning: the password of {name} has {character}", err=True)
        return (name, password) if name else None

    @cached_property
    def tls(self) -> Tls | None:
        """Returns the TLS settings of the options, if any. Raises CommandError."""
        return _tls_settings(self.options)

    @cached_property
    def client(self) -> Client:
        """Returns the v2 client. Raises CommandError."""
        return self.new_client(_DebugClient if self.options.debug else Client)

    @cached_property
    def v3(self) -> v3.Client:
        """Returns the v3 client. Raises CommandError."""
        return self.new_client(_DebugV3Client if self.options.debug else v3.Client)

    @cached_property
    def cluster(self) -> Client:
        """Returns the v2 client after syncing its endpoints with the member list, like etcdctl."""
        return self.synced_client(probe=False)

    def synced_client(self, *, probe: bool) -> Client:
        """Syncs the v2 client and returns it. With `probe`, it contacts every member at once."""
        # Members advertise their own listeners, not the application in which they are mounted.
        is_mounted = any(urlsplit(endpoint).path for endpoint in self.client.endpoints)
        if not (self.options.no_sync or is_mounted):
            try:
                self.client.sync(probe=probe)
            except ClusterUnavailable as error:
                # etcdctl exits here only if it cannot connect. Other failures are left to the
                # command's own request.
                if is_refused(error):
                    raise command_error(ExitCode.BAD_CONNECTION, error) from error
            except ValueError as error:  # a member advertises a URL that the client cannot use
                raise command_error(ExitCode.SERVER_ERROR, f"{error}; try --no-sync") from error
            except ClientError:
                pass  # a server without a member list may still serve keys
        return self.client

    def at(self, url: str) -> Session:
        """Returns a session for `url` alone, which this session's client must have reached."""
        session = Session(replace(self.options, endpoints=url, discovery_srv="", no_sync=True))
        session.credentials = self.credentials
        session.tls = self.tls
        return session

    def log_in(self, name: str, password: str) -> None:
        """Replaces the credentials, and the clients that have used the earlier ones."""
        self.close()
        for client in ("client", "cluster", "v3"):
            vars(self).pop(client, None)
        self.credentials = (name, password)

    def close(self) -> None:
        """Closes the connections of the clients that have been used."""
        for name in ("client", "v3"):
            if name in vars(self):  # this is where cached_property stores its result
                getattr(self, name).close()

    def select[T](self, for_v2: T, for_v3: T) -> T:
        """Returns the argument for the chosen API. Without a choice, that is v2.

        Raises CommandError if only etcdctl's variable asks for v3. Either guess could put a script
        on other keys and locks than the scripts beside it.
        """
        if not self.options.api and os.environ.get("ETCDCTL_API", "").strip() == V3:
            reason = (
                "ETCDCTL_API=3 is set, but vardctl uses v2 by default, and the APIs have separate"
                " keys, locks and users: give --v2 or --v3, or set VARDCTL_API to 2 or 3"
            )
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        return for_v3 if self.options.api == V3 else for_v2

    def select_all[T](self, for_v2: T, for_v3: T) -> list[T]:
        """Returns the argument for the chosen API, or both if there is no choice."""
        return [self.select(for_v2, for_v3)] if self.options.api else [for_v2, for_v3]

    def wants_json(self, command_output: str | None = None) -> bool:
        """Returns whether to print JSON. A command's own `--output` overrides the global one."""
        return self.options.json or (command_output or self.options.output) == "json"

    def admin_call[T](
        self,
        call: Call[T],
        detailed_statuses: Container[int] = _ALL_HTTP_STATUSES,
        error_prefix: str = "",
    ) -> T:
        """Sends a members or auth request and returns the result.

        Raises CommandError with exit status 1. Like etcdctl, it shows the server's message only for
        the HTTP statuses in `detailed_statuses`, and the bare status code for the others.
        """
        try:
            return self.cluster.call(call)
        except ClientError as error:
            if not isinstance(error, ApiError) or is_v2_disabled(error):
                reason = explain(error)
            elif error.status in detailed_statuses:
                reason = error.message
            else:
                reason = f"unexpected status code {error.status}"
            raise CommandError(ExitCode.BAD_ARGUMENTS, error_prefix + reason) from error

    def new_client[C: BaseClient](self, client_class: Callable[..., C]) -> C:
        """Builds a client with this run's endpoints, credentials and TLS. Raises CommandError."""
        client = self._build_client(client_class, self.tls, self.credentials)
        client._guard.checks_any_url = True
        return client

    def new_anonymous_client[C: BaseClient](
        self, client_class: Callable[..., C], *, certificate: bool = True
    ) -> C:
        """Builds a client without a password, which reads from any URL. Raises CommandError."""
        tls = self.tls
        if tls and not certificate:
            tls = replace(tls, cert=None, key=None)
        return self._build_client(client_class, tls, None)

    def _build_client[C: BaseClient](
        self, client_class: Callable[..., C], tls: Tls | None, credentials: tuple[str, str] | None
    ) -> C:
        endpoints = self.endpoints
        username, password = credentials or (None, None)
        # Every endpoint may have to be tried within the total timeout.
        timeout = min(self.options.timeout or math.inf, self.options.total_timeout / len(endpoints))
        try:
            return client_class(
                endpoints,
                username=username,
                password=password,
                tls=tls,
                timeout=timeout,
                connect_timeout=timeout,
            )
        except (OSError, ValueError) as error:  # an unreadable TLS file or an invalid URL
            reason = str(error)
            if isinstance(error, OSError) and error.filename:
                reason = f"open {error.filename}: {(error.strerror or reason).lower()}"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason) from error


def locate(client: Client | v3.Client, members: Sequence[Member]) -> list[Member]:
    """Returns the members that `client` has just listed, with the URLs at which to contact them.

    The only member of a cluster has the endpoint in place of what it advertises.
    """
    return client._locate(members)


def print_request(endpoint: str, request: Request) -> None:
    """Prints a request as a cURL command, for `--debug`. A password is left out."""
    line = f"cURL Command: curl -X {request.method} {shell_word(endpoint + request.target)}"
    if request.body is not None:
        text = request.body.decode(errors="surrogateescape")
        body = _PASSWORD_FIELD.sub('"password": "***"', text)
        line += f" -d {shell_word(body)}"
    echo_error(line)


class _RequestPrinter(BaseClient):
    """Prints each request as a cURL command."""

    def _exchange[T](self, call: Call[T]) -> Operation[T]:
        print_request(call.endpoint or self._endpoints.order()[0], call.request)
        return super()._exchange(call)


class _DebugClient(_RequestPrinter, Client):
    """Is the v2 client for `--debug`."""


class _DebugV3Client(_RequestPrinter, v3.Client):
    """Is the v3 client for `--debug`."""


pass_session = click.make_pass_decorator(Session)
"""Passes the Session to a command as its first argument."""


def _normalize_endpoint(endpoint: str, scheme: str) -> str:
    url = endpoint if "://" in endpoint else f"{scheme}://{endpoint}"
    return url.rstrip("/")


def _tls_settings(options: Options) -> Tls | None:
    cert = options.cert_file
    key = options.key_file
    if bool(cert) != bool(key):
        reason = f"KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    server_name = None if options.insecure_discovery else options.discovery_srv or None
    if not (options.uses_tls or server_name):
        return None  # loading the system's certificates takes longer than most commands
    return Tls(
        options.ca_file or None,
        cert or None,
        key or None,
        verify=not options.insecure_skip_tls_verify,
        server_name=server_name,
    )
