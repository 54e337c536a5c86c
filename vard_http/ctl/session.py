"""What a command works with: the options of this run, and the client that is made of them."""

import errno
import math
import os
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final, TypeVar

import click

from vard_http.client import ApiError, Client, ClientError, ClusterUnavailable, Tls, v3
from vard_http.client.exchange import Operation
from vard_http.client.requests import Call
from vard_http.ctl.console import CommandError, ExitCode, command_error, echo_error, prompt_password
from vard_http.gocompat.govalues import quote

DEFAULT_ENDPOINTS: Final = "http://127.0.0.1:2379,http://127.0.0.1:4001"

_OF_THE_SYSTEM: Final = frozenset(map(os.strerror, errno.errorcode))
"""Reasons such as `Connection refused`."""

T = TypeVar("T")


@dataclass(frozen=True)
class Options:
    """What holds for every command, by the names of the flags; texts are empty if nothing is said.

    `endpoints` are separated by commas. Times are in seconds; 0 is no limit for `timeout`.
    """

    context: str = ""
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
    username: str = ""
    timeout: float = 2.0
    total_timeout: float = 5.0


class Session:
    """One run of `vardctl`. Nothing is looked up, asked for or opened before it is needed."""

    def __init__(self, options: Options) -> None:
        self.options = options

    @cached_property
    def endpoints(self) -> tuple[str, ...]:
        """The client URLs that were given, or found in DNS. Raises Failed."""
        found = tuple(_discovered(self.options)) if self.options.discovery_srv else ()
        given = [each.strip() for each in self.options.endpoints.split(",")]
        listed = list(filter(None, given)) or DEFAULT_ENDPOINTS.split(",")
        return found or tuple(
            (each if "://" in each else f"http://{each}").rstrip("/") for each in listed
        )

    @cached_property
    def credentials(self) -> tuple[str, str] | None:
        """Who asks, and the password, which may have to be typed."""
        name, colon, password = self.options.username.partition(":")
        if name and not colon:
            password = prompt_password("Password: ")
        return (name, password) if name else None

    @cached_property
    def client(self) -> Client:
        """The client of the v2 API. Raises Failed."""
        return self.new_client(_DebugClient if self.options.debug else Client)

    @cached_property
    def v3(self) -> v3.Client:
        """The same for the v3 API."""
        return self.new_client(v3.Client)

    @cached_property
    def cluster(self) -> Client:
        """The same for etcdctl's commands, which ask the members for their URLs first."""
        if not self.options.no_sync:
            try:
                self.client.sync()
            except ClusterUnavailable as error:
                # etcdctl ends here for want of connections, and else lets the command find out.
                if _OF_THE_SYSTEM.issuperset(error.errors.values()):
                    raise command_error(ExitCode.BAD_CONNECTION, error) from error
            except ValueError as error:
                raise command_error(ExitCode.SERVER_ERROR, f"{error}; try --no-sync") from error
            except ClientError:
                pass  # it lists no members, but may have keys
        return self.client

    def admin_call(self, call: Call[T], told: Container[int] = range(600), what: str = "") -> T:
        """What the cluster answers to a question about members, users and roles.

        Raises Failed with status 1, and with the server's words if the answer's status is `told`;
        `what` stands before them.
        """
        try:
            return self.cluster.call(call)
        except ClientError as error:
            reason = str(error)
            if isinstance(error, ApiError):
                unexpected = f"unexpected status code {error.status}"
                reason = error.message if error.status in told else unexpected
            raise CommandError(ExitCode.BAD_ARGUMENTS, what + reason) from error

    def new_client(self, kind: Callable[..., T]) -> T:
        """With this run's endpoints, credentials and certificates. Raises Failed."""
        options = self.options
        endpoints, tls = self.endpoints, _tls(options)
        name, password = self.credentials or (None, None)
        # All of them may have to be asked within the whole time.
        limit = min(options.timeout or math.inf, options.total_timeout / len(endpoints))
        limits = {"timeout": limit, "connect_timeout": limit}
        try:
            return kind(endpoints, username=name, password=password, tls=tls, **limits)
        except (OSError, ValueError) as error:  # the files of TLS; URLs
            reason = str(error)
            if isinstance(error, OSError) and error.filename:
                reason = f"open {error.filename}: {(error.strerror or reason).lower()}"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason) from error


class _DebugClient(Client):
    """Shows each request as a cURL command."""

    def _exchange(self, call: Call[T]) -> Operation[T]:
        request, endpoint = call.request, call.endpoint or self.endpoints[0]
        line = f"cURL Command: curl -X {request.method} {quote(endpoint + request.target)}"
        if request.body is not None:
            line += f" -d {quote(request.body.decode(errors='replace'))}"
        echo_error(line)
        return super()._exchange(call)


pass_session = click.make_pass_decorator(Session)
"""Gives a command its Session as first argument."""


def _tls(options: Options) -> Tls | None:
    ca, cert, key = options.ca_file, options.cert_file, options.key_file
    if bool(cert) != bool(key):
        reason = f"KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    if not (ca or cert):
        return None  # loading the system's certificates takes longer than most commands
    return Tls(ca or None, cert or None, key or None)


def _discovered(options: Options) -> Iterator[str]:
    """The client URLs in DNS: the SRV records `_etcd-client-ssl._tcp` and `_etcd-client._tcp`.

    Only those with TLS unless plain ones will do. Raises Failed if neither service is there.
    """
    import dns.exception  # DNS is rarely asked, and slow to import
    import dns.resolver

    suffix = f"-{options.discovery_srv_name}" if options.discovery_srv_name else ""
    failures: list[str] = []
    for service, scheme in (("etcd-client-ssl", "https"), ("etcd-client", "http")):
        name = f"_{service}{suffix}._tcp.{options.discovery_srv}"
        try:
            records = list(dns.resolver.resolve(name, "SRV"))
        except dns.exception.DNSException as error:
            failures.append(str(error))
            continue
        for record in sorted(records, key=lambda record: (record.priority, -record.weight)):
            url = f"{scheme}://{str(record.target).removesuffix('.')}:{record.port}"
            if scheme == "https" or options.insecure_discovery:
                yield url
            else:
                echo_error(f"ignoring discovered insecure endpoint {quote(url)}")
    if len(failures) == 2:
        raise CommandError(
            ExitCode.BAD_ARGUMENTS, f"dns lookup errors: {failures[0]} and {failures[1]}"
        )
