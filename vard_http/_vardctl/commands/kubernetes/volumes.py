"""Saves the volumes that a deletion in progress is about to destroy."""

from collections.abc import Iterable, Iterator
from typing import Final

from vard_http._kubernetes.editing import with_field
from vard_http._kubernetes.objects import CLAIMS, NAMESPACES, VOLUMES, Object
from vard_http._kubernetes.undelete import Put
from vard_http._util.formatting import pluralize
from vard_http._util.shell import shell_line, shell_word
from vard_http._vardctl.commands.kubernetes.options import printable
from vard_http._vardctl.commands.kubernetes.present import StoredPresent, write
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo_error,
)
from vard_http.client import v3

_POLICY: Final = ("spec", "persistentVolumeReclaimPolicy")
_PATCH: Final = '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'
_ATTEMPTS: Final = 5

_MAX_OWNER_DEPTH: Final = 5
"""Owners can form a cycle."""


def offer_to_retain(
    client: v3.Client, prefix: bytes, namespace: str, only: str, *, yes: bool, dry_run: bool
) -> None:
    """Offers to set the volumes that a deletion is about to destroy to Retain.

    `namespace` may be empty. `only` names a claim or a volume, unless the namespace is going.
    Raises CommandError and ClientError.
    """
    volumes = list(_endangered_volumes(StoredPresent(client, prefix), namespace, only))
    if not volumes:
        return
    count = pluralize(len(volumes), "volume", "volumes")
    echo_error(f"The deletion is about to destroy the data of {count}. This prevents it:")
    echo_error(f"    {_patch_command(volumes)}")
    if dry_run:
        return
    if not yes:
        try:
            confirm(f"set {count} to Retain now")
        except CommandError:
            echo_error("Not confirmed, so the policy is unchanged")
            return
    failed = [volume.name for volume in volumes if not _retain(client, prefix, volume)]
    echo_error(f"{pluralize(len(volumes) - len(failed), 'volume', 'volumes')} set to Retain")
    if failed:
        reason = f"it may be too late for {', '.join(failed)}: see `kubectl get pv`"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def steps_after_recreation(present: StoredPresent, namespace: str, revision: int) -> str:
    """Returns the advice for a namespace that has been created again since its deletion.

    The new installation may have data too, or the only data that is left.
    """
    claims = present.below(f"{CLAIMS}/{namespace}").values()
    volumes = [present.get(f"{VOLUMES}/{claim.get('spec', 'volumeName')}") for claim in claims]
    save = "Save what you need from the new one"
    if not all(claim.document for claim in claims):
        save += f", and keep each of its volumes with `kubectl patch pv NAME -p '{_PATCH}'`"
    elif any(volumes):
        save += f", and keep its volumes with `{_patch_command(filter(None, volumes))}`"
    return (
        "If it is no new installation, undelete one PVC or ConfigMap by its name, and then the"
        f" namespace, both with --at {revision}."
        " To replace it by the old one: 1. Suspend whatever has created it, such as GitOps."
        f" 2. {save}. 3. Run `kubectl delete namespace {shell_word(namespace)}`. 4. When it is"
        f" gone, run this again with --at {revision}"
    )


def _patch_command(volumes: Iterable[Object]) -> str:
    names = (volume.name for volume in volumes)
    return shell_line(["kubectl", "patch", "pv", *names, "-p", _PATCH])


def _endangered_volumes(present: StoredPresent, namespace: str, only: str) -> Iterator[Object]:
    """Yields the volumes whose data a deletion in progress will destroy.

    A volume is intact as long as its claim exists, which waits for its pods to stop.
    """
    for claim in present.below(f"{CLAIMS}/{namespace}" if namespace else CLAIMS).values():
        parent = present.get(f"{NAMESPACES}/{claim.namespace}")
        is_namespace_leaving = parent is not None and _is_leaving(parent, present)
        is_wanted = only in ("", claim.name, claim.get("spec", "volumeName"))
        if not (is_wanted or (namespace and is_namespace_leaving)):
            continue
        dependent = parent if parent and is_namespace_leaving else claim
        if not (namespace or only or dependent.owners):
            continue  # Only as an owner can an object outside all namespaces take a claim along.
        volume = present.get(f"{VOLUMES}/{claim.get('spec', 'volumeName')}")
        is_volume_leaving = volume is not None and volume.is_terminating
        if not (is_namespace_leaving or is_volume_leaving or _is_leaving(claim, present)):
            continue
        if not claim.document or (volume and not volume.document):
            echo_error(
                f"The volume of {printable(claim)} cannot be checked. To be sure that its data"
                f" stays, run at once: kubectl patch pv NAME -p '{_PATCH}'"
            )
        elif volume and volume.get(*_POLICY) != "Retain":
            yield volume


def _is_leaving(subject: Object, present: StoredPresent, depth: int = 0) -> bool:
    """Returns whether an object is being deleted, or will be because all its owners go.

    The garbage collector follows an owner only after that has finished its finalizers.
    """
    if subject.is_terminating or not subject.owners or depth == _MAX_OWNER_DEPTH:
        return subject.is_terminating
    owners = (present.find_owner(reference, subject.namespace) for reference in subject.owners)
    return all(owner is None or _is_leaving(owner, present, depth + 1) for owner in owners)


def _retain(client: v3.Client, prefix: bytes, shown: Object) -> bool:
    """Sets a volume's reclaim policy to Retain, and returns whether that was in time.

    The storage of a released volume may already be going.
    """
    for _ in range(_ATTEMPTS):
        volume = StoredPresent(client, prefix).get(shown.key)
        if volume is None or volume.uid != shown.uid:
            return False
        if volume.get(*_POLICY) == "Retain":
            return True
        put = Put(volume.key, with_field(volume, _POLICY, "Retain"), {volume.key: volume.revision})
        try:
            write(client, prefix, [put])
        except v3.Conflict:
            continue
        return volume.get("status", "phase") not in ("Released", "Failed")
    return False
