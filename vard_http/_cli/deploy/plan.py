"""The members and clients of a site, and the validation of their names and addresses."""

import contextlib
import ipaddress
import re
from typing import Final, Self

import msgspec
from msgspec.structs import force_setattr

from vard_http._util.mistyped import is_quoted

DEFAULT_PORT: Final = 2379
_MIN_PORT: Final = 1024
"""Lower ports need a capability that the systemd unit does not have."""

_MAX_PORT: Final = 65533
_MAX_COMMON_NAME_BYTES: Final = 64
_MAX_HOST_CHARACTERS: Final = 253

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_LABEL: Final = re.compile(r"(?!-)[a-z0-9_-]{1,63}(?<!-)")
_RESERVED_NAMES: Final = ("admin", "ca", "peer-ca", "root", "guest")
"""A name becomes a directory, part of file names, and the user of a certificate."""


class DeployError(Exception):
    """Reports a mistake that the operator can correct."""


class PlannedMember(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Holds the name and the addresses of one member of a site.

    `port` is for clients. Peers use the next one, and metrics the one after that.
    """

    name: str
    host: str
    port: int = DEFAULT_PORT
    aliases: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Normalizes the addresses, also those of an edited site.yaml. Raises DeployError."""
        if not 0 < self.port <= _MAX_PORT:
            raise DeployError(f"the port of {self.name} must be from 1 to {_MAX_PORT}")
        force_setattr(self, "host", _parse_host(self.host))
        force_setattr(self, "aliases", tuple(map(_parse_host, self.aliases)))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses NAME=HOST[:PORT][,ALIAS...]. Raises DeployError."""
        name, _, addresses = text.partition("=")
        if not addresses or "=" in addresses or "://" in addresses:
            raise DeployError(f"{text!r} is not one NAME=HOST, such as node1=10.0.0.1")
        host, *aliases = (each.strip(" ") for each in addresses.split(","))
        port = DEFAULT_PORT
        if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,9})", host):
            host = with_port[1]
            port = int(with_port[2])
        if not _MIN_PORT <= port <= _MAX_PORT:
            raise DeployError(
                f"the port in {text!r} must be from {_MIN_PORT} to {_MAX_PORT}: the service may"
                " not bind lower ones, and also uses the next two"
            )
        return cls(name, host, port, tuple(aliases))

    @property
    def ports(self) -> range:
        return range(self.port, self.port + 3)

    @property
    def client_url(self) -> str:
        return f"https://{join_address(self.host, self.port)}"

    @property
    def peer_url(self) -> str:
        return f"https://{join_address(self.host, self.port + 1)}"


class Application(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Names a client that gets a certificate.

    `user` is its certificate's common name, and may be empty.
    """

    name: str
    user: str

    def __post_init__(self) -> None:
        user = self.user
        if user != user.strip() or is_quoted(user) or len(user.encode()) > _MAX_COMMON_NAME_BYTES:
            raise DeployError(
                f"invalid user {user!r}: use up to {_MAX_COMMON_NAME_BYTES} bytes, without quotes"
                " or spaces around them"
            )


ADMIN: Final = Application("admin", "root")

type Holder = PlannedMember | Application
"""A holder has a folder with certificates."""


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Lists the members and the applications of a site.

    `token` tells this site from any other. Raises DeployError if the entries conflict.
    """

    token: str
    members: tuple[PlannedMember, ...]
    applications: tuple[Application, ...] = ()

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.token):
            raise DeployError(f"invalid token {self.token!r}: use the initial-cluster-token")
        if not self.members:
            raise DeployError("the list of members is empty")
        names = [each.name for each in self.members] + [each.name for each in self.applications]
        folded = [name.lower() for name in names]  # Some file systems ignore case.
        for name in names:
            _check_name(name)
            if folded.count(name.lower()) > 1:
                raise DeployError(f"the name {name} is used twice")
        owners: dict[tuple[str, int], str] = {}
        for member in self.members:
            for port in member.ports:
                owner = owners.setdefault((member.host, port), member.name)
                if owner != member.name:
                    raise DeployError(
                        f"{owner} and {member.name} both use {join_address(member.host, port)};"
                        " on one machine, give each HOST:PORT, with ports at least 3 apart"
                    )

    @property
    def holders(self) -> dict[str, Holder]:
        """Returns all that have certificates, by name."""
        holders: list[Holder] = [*self.members, ADMIN, *self.applications]
        return {holder.name: holder for holder in holders}

    @property
    def initial_cluster(self) -> str:
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)

    @property
    def endpoints(self) -> str:
        return ",".join(member.client_url for member in self.members)


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host)
    return None


def _check_name(name: str) -> None:
    if not _NAME.fullmatch(name):
        raise DeployError(
            f"invalid name {name!r}: use up to 64 of A-Z, a-z, 0-9, '.', '_' and '-',"
            " and begin with a letter or digit"
        )
    if name.lower() in _RESERVED_NAMES:
        raise DeployError(f"the name {name} is reserved; choose another")


def _parse_host(text: str) -> str:
    if ip := parse_ip(text.removeprefix("[").removesuffix("]")):
        if ip.is_unspecified or ip.is_multicast or "%" in text:
            raise DeployError(f"other machines cannot connect to {text!r}; use another address")
        return str(getattr(ip, "ipv4_mapped", None) or ip)
    name = text.lower().removesuffix(".")
    labels = name.split(".")
    is_valid = len(name) <= _MAX_HOST_CHARACTERS and all(map(_LABEL.fullmatch, labels))
    if not is_valid or labels[-1].isdigit():
        raise DeployError(f"{text!r} is neither an IP address nor a host name in ASCII")
    return name
