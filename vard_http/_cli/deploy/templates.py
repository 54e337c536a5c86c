"""The texts of a member's configuration file and of a client's `env` file."""

import shlex
from pathlib import Path
from typing import Final

from vard_http._cli.deploy.plan import Plan, PlannedMember, join_address, parse_ip

CONFIG_FILE: Final = "vard-http.yaml"
ENV_FILE: Final = "env"
V2_ENV_FILE: Final = "env-v2"
REVOCATION_SETTINGS: Final = {"client-crl-file": "ca.crl", "peer-crl-file": "peer-ca.crl"}

V2_ENVIRONMENT: Final = f"""\
# Source this file after {ENV_FILE} to use the v2 API.
export ETCDCTL_API=2
# v2's etcdctl has other names for the files, about which v3's would warn.
export ETCDCTL_CA_FILE="$ETCDCTL_CACERT"
export ETCDCTL_CERT_FILE="$ETCDCTL_CERT"
export ETCDCTL_KEY_FILE="$ETCDCTL_KEY"
"""


def configuration(plan: Plan, member: PlannedMember, state: str) -> str:
    name = member.name
    # As in etcd, a listener needs an address. The wildcard covers IPv6 too.
    host = member.host if parse_ip(member.host) or member.host == "localhost" else "0.0.0.0"
    client, peer, metrics = (join_address(host, port) for port in member.ports)
    return f"""\
# Relative paths start at the working directory. `vard-http --help` describes all settings.
name: "{name}"
data-dir: data

listen-client-urls: https://{client}
advertise-client-urls: {member.client_url}
listen-peer-urls: https://{peer}
initial-advertise-peer-urls: {member.peer_url}
listen-metrics-urls: http://{metrics}

{cluster_line(plan)}
initial-cluster-token: {plan.token}
initial-cluster-state: {state}
auto-rejoin: true

cert-file: {name}.pem
key-file: {name}-key.pem
trusted-ca-file: ca.pem
client-cert-auth: true
client-crl-file: ca.crl
peer-cert-file: {name}-peer.pem
peer-key-file: {name}-peer-key.pem
peer-trusted-ca-file: peer-ca.pem
peer-client-cert-auth: true
peer-crl-file: peer-ca.crl

auto-compaction-retention: 1h  # Omit this under Kubernetes, which compacts by itself.
backup-dir: backups
"""


def environment(plan: Plan, directory: Path) -> str:
    name = directory.name
    return f"""\
# Source this file to use vardctl and etcdctl as {name}.
vard_directory={shlex.quote(str(directory.absolute()))}
# bash and zsh find the directory even after it has been moved.
if [ -n "${{BASH_SOURCE-}}${{ZSH_VERSION-}}" ]; then
    vard_directory=$(CDPATH= cd -- "$(dirname -- "${{BASH_SOURCE:-$0}}")" >/dev/null && pwd)
fi
export ETCDCTL_API=3
{endpoints_line(plan)}
export ETCDCTL_CACERT="$vard_directory/ca.pem"
export ETCDCTL_CERT="$vard_directory/{name}.pem"
export ETCDCTL_KEY="$vard_directory/{name}-key.pem"
# {V2_ENV_FILE} may have set these to another user's files.
unset ETCDCTL_CA_FILE ETCDCTL_CERT_FILE ETCDCTL_KEY_FILE
unset vard_directory
"""


def cluster_line(plan: Plan) -> str:
    return f"initial-cluster: {plan.initial_cluster}"


def endpoints_line(plan: Plan) -> str:
    return f"export ETCDCTL_ENDPOINTS={shlex.quote(plan.endpoints)}"
