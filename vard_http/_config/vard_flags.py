"""Translates the command line of vard, Verdi's key-value store, to etcd's settings.

    vard-http -dbpath DIR -port 8000 -me 0 -node 0,HOST:9000 -node 1,HOST:9001 -node 2,HOST:9002

`-me` is the member's name, `-node` lists the initial cluster, `-port` is the client port, and
`-dbpath` is the data directory. `-debug` is etcd's flag of that name. Without `-node`, the cluster
has one member on localhost.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from vard_http._config.setting import RawValue, verification_error
from vard_http._config.table import VARD_SETTINGS
from vard_http._config.urls import is_ip
from vard_http._gocompat.govalues import parse_unsigned


class _Node(NamedTuple):
    """Holds the address in one `-node` flag, and the flag itself for error messages."""

    host: str
    peer_port: int
    flag: RawValue


def translate_vard_flags(flags: Mapping[str, Sequence[RawValue]]) -> dict[str, RawValue]:
    """Returns the etcd settings that vard's flags stand for. The last value of a flag wins.

    Raises ConfigError if the flags do not identify exactly one node as this member.
    """
    nodes = _parse_nodes(flags.get("node", ()))
    settings: dict[str, RawValue] = {}

    def derive(name: str, text: str, flag: RawValue) -> None:
        settings[name] = RawValue(text, source=f"{flag.source} {flag.text}")

    own_node = None
    if "me" in flags:
        own_id = parse_unsigned(flags["me"][-1].text)
        derive("name", str(own_id), flags["me"][-1])
        own_node = nodes.get(own_id)
    if own_node is not None:
        cluster = ",".join(f"{id}={_url(node.host, node.peer_port)}" for id, node in nodes.items())
        # A listen URL cannot have a host name other than localhost.
        can_bind = own_node.host == "localhost" or is_ip(own_node.host)
        peer_host = own_node.host if can_bind else "0.0.0.0"
        derive("initial-cluster", cluster, own_node.flag)
        derive(
            "initial-advertise-peer-urls", _url(own_node.host, own_node.peer_port), own_node.flag
        )
        derive("listen-peer-urls", _url(peer_host, own_node.peer_port), own_node.flag)
    elif nodes:
        ids = ", ".join(map(str, nodes))
        raise verification_error(f"-me has to name one of the ids that -node gives: {ids}")
    if "dbpath" in flags:
        derive("data-dir", flags["dbpath"][-1].text, flags["dbpath"][-1])
    if "port" in flags:
        port_flag = flags["port"][-1]
        port = parse_unsigned(port_flag.text)
        listen_host = advertise_host = "localhost"
        if own_node is not None:
            # Like vard, a member with a known host accepts clients on all addresses.
            listen_host = "::" if ":" in own_node.host else "0.0.0.0"
            advertise_host = own_node.host
        derive("listen-client-urls", _url(listen_host, port), port_flag)
        derive("advertise-client-urls", _url(advertise_host, port), port_flag)
    return settings


def _parse_nodes(flags: Sequence[RawValue]) -> dict[int, _Node]:
    nodes: dict[int, _Node] = {}
    for flag in flags:
        node_id, host, peer_port = VARD_SETTINGS["node"].kind.parse(flag.text)
        if node_id in nodes:
            raise verification_error(f"-node gives id {node_id} twice")
        nodes[node_id] = _Node(host, peer_port, flag)
    return nodes


def _url(host: str, port: int) -> str:
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
