"""Plans how deleted objects return to the store while their controllers run.

An object returns unchanged, except for a CronJob's last run. It keeps its UID, to which owner
references, volumes and tokens are bound.

No existing object is overwritten. A plan depends only on the past and the present, so after
an interruption a new plan has exactly what is left to do.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, IntEnum, auto
from functools import cached_property
from typing import Final, NamedTuple, Protocol

from vard_http._kubernetes.allocations import BITMAP_KEYS, Address, addresses_of, reserve
from vard_http._kubernetes.decoding import Document, dig, dig_list
from vard_http._kubernetes.jobs import can_skip_missed_runs, has_expired, without_missed_runs
from vard_http._kubernetes.objects import (
    CLAIMS,
    DEFINITIONS,
    ENDPOINTS,
    NAMESPACES,
    SECRETS,
    SERVICES,
    VOLUMES,
    Object,
    by_key,
    is_regenerated,
)
from vard_http._util.shell import shell_word

_WORKLOADS: Final = (
    *("deployments", "replicasets", "statefulsets", "daemonsets", "controllerrevisions"),
    *("controllers", "cronjobs", "jobs", SERVICES, ENDPOINTS, "endpointslices"),
)
"""`controllers` are ReplicationControllers."""

_NEED_INSPECTION: Final = ("pods", "jobs", SERVICES, ENDPOINTS, "endpointslices", CLAIMS, VOLUMES)

_LIVE_STATE: Final = ("minions", "volumeattachments", "ipaddresses", "resourceclaims")
"""These stand for something that has been stopped or given away since. `minions` are Nodes."""


class Present(Protocol):
    """The objects that exist now, all at one revision."""

    def get(self, key: str) -> Object | None: ...

    def below(self, directory: str) -> Mapping[str, Object]: ...

    def find_owner(self, reference: Document, namespace: str) -> Object | None:
        """Returns the object with the reference's UID, in the namespace or outside all."""


class Action(Enum):
    RESTORE = "restore"
    KEEP = "keep"
    """It exists."""
    SKIP = "skip"
    """Nothing is lost without it."""
    CANNOT = "cannot restore"


class Decision(NamedTuple):
    object: Object
    action: Action
    note: str = ""


class Put(NamedTuple):
    key: str
    value: bytes
    conditions: Mapping[str, int]
    """Each of these keys must still have this mod revision, which is 0 for a missing one."""
    needs_pause: bool = False
    """The garbage collector must first have seen the earlier puts.

    If it sees an object before its owner, it examines that owner. It remembers deleted UIDs, so it
    deletes an owner whose own owner has come back.
    """


class Plan(NamedTuple):
    decisions: list[Decision]
    puts: list[Put]
    """They must be written in this order."""


class NotPossible(Exception):
    """Nothing can be restored now. The message says what to do."""


class NamespaceRecreated(NotPossible):
    """Reports that the deleted namespace has been created again.

    The old objects would be mixed into a new installation.
    """


class _Phase(IntEnum):
    """The order of writing, except that an owner always precedes its dependents.

    The API server lets no controller create anything in a missing namespace. So data goes before
    the namespace, and is not preempted by an empty claim or a new password. Workloads go after it,
    because some of their controllers give up after a few failures.
    """

    ACCOUNTS = auto()
    """The token of a missing service account would be deleted."""
    DATA = auto()
    CUSTOM = auto()
    ENCRYPTED = auto()
    """Their owners are unknown, and are often custom resources."""
    NAMESPACE = auto()
    WORKLOADS = auto()


def plan_undelete(
    root: Object, objects: Sequence[Object], present: Present, now: float = 0
) -> Plan:
    """Decides which deleted objects to restore, and plans the writes in their order.

    `objects` are `root` and all that was deleted with it. Raises NotPossible. `now` is in seconds
    since 1970.
    """
    conditions = _namespace_conditions(root, present)
    planner = _Planner(objects, present, now)
    for deleted in objects:
        planner.decide(deleted)
    verdict = planner.decisions[root.key]
    if verdict.action in (Action.CANNOT, Action.SKIP):
        raise NotPossible(f"{root} is not restored: {verdict.note}")
    decisions = list(planner.decisions.values())
    restored = [decision.object for decision in decisions if decision.action is Action.RESTORE]
    if root.resource == NAMESPACES:
        _reject_new_installation(root, decisions, present)
    puts = list(_reservations(restored, present))
    unseen: set[str] = set()
    for deleted in _in_order(restored):
        possible_owners = deleted.owner_uids if deleted.document else unseen
        needs_pause = not unseen.isdisjoint(possible_owners)
        if needs_pause:
            unseen.clear()
        if deleted.owners:
            unseen.add(deleted.uid)
        volume = _volume_of(deleted, present)
        unchanged = {volume.key: volume.revision} if volume else {}
        value = (
            without_missed_runs(deleted, now)
            if now and can_skip_missed_runs(deleted)
            else deleted.value
        )
        puts.append(
            Put(deleted.key, value, {deleted.key: 0, **conditions, **unchanged}, needs_pause)
        )
    return Plan(decisions, puts)


def _in_order(objects: Sequence[Object]) -> list[Object]:
    """Sorts by phase, and then by the length of the chain of owners, which keeps the pauses few.

    Owners must already precede their dependents. Each moves up to the phase of its first.
    """
    by_uid = {each.uid: each for each in objects}
    owners = {each: [by_uid[uid] for uid in each.owner_uids if uid in by_uid] for each in objects}
    depths: dict[Object, int] = {}
    for each in objects:
        depths[each] = max((depths.get(owner, 0) + 1 for owner in owners[each]), default=0)
    phases = {each: _phase(each) for each in objects}
    for each in reversed(objects):
        for owner in owners[each]:
            phases[owner] = min(phases[owner], phases[each])
    return sorted(objects, key=lambda each: (phases[each], depths[each], each.created))


def _namespace_conditions(root: Object, present: Present) -> dict[str, int]:
    name = root.name if root.resource == NAMESPACES else root.namespace
    namespace = present.get(f"{NAMESPACES}/{name}") if name else None
    if namespace is None:
        if root.namespace:
            raise NotPossible(f"the namespace {name} does not exist: undelete or create it first")
        return {}
    if namespace.is_terminating:
        raise NotPossible(
            f"the namespace {name} is still being deleted, with all that is put into it. Try again"
            f" when it is gone; `kubectl describe namespace {shell_word(name)}` shows what it waits"
            " for"
        )
    return {namespace.key: namespace.revision}


def _reject_new_installation(root: Object, decisions: Sequence[Decision], present: Present) -> None:
    """Raises NamespaceRecreated if the namespace exists again and has a new installation.

    A new namespace is fine while it has no rival objects, or if an undelete has begun there.
    """
    kept = (
        decision.object
        for decision in decisions
        if decision.action is Action.KEEP and not decision.note
    )
    if any(survivor.resource != SECRETS for survivor in kept):  # Those are saved beforehand.
        return
    failed = (decision.object for decision in decisions if decision.action is Action.CANNOT)
    rivals = [deleted for deleted in failed if present.get(deleted.key)]
    if not (rivals and present.get(root.key)):
        return
    text = f"the namespace {root.name} has been created again, with a new {rivals[0]}"
    bound = (decision.object for decision in decisions if _is_bound_claim(decision.object))
    raise NamespaceRecreated(". ".join([text, *(_locate_data(claim, present) for claim in bound)]))


def _is_bound_claim(each: Object) -> bool:
    return each.resource == CLAIMS and bool(each.get("spec", "volumeName"))


def _locate_data(claim: Object, present: Present) -> str:
    volume = _volume_of(claim, present)
    if volume is None or volume.is_terminating:
        return f"The old data of {claim} is gone with its volume; {_if_retained(claim)}"
    text = f"The old data of {claim} is in the"
    remedy = "" if _is_retained(volume) else ": set its policy to Retain now"
    if volume.get("spec", "claimRef", "uid") not in (None, claim.uid):
        return (
            f"{text} volume {volume.name}, which another PVC has now{remedy}. The old PVC can"
            " return only after that one is deleted and you have removed the volume's claimRef"
        )
    return f"{text} released volume {volume.name}{remedy}"


def _if_retained(claim: Object) -> str:
    return f"if its storage was retained, stop and undelete pv {claim.get('spec', 'volumeName')}"


def _phase(each: Object) -> _Phase:
    if each.resource == NAMESPACES:
        return _Phase.NAMESPACE
    if each.resource in _WORKLOADS:
        return _Phase.WORKLOADS
    if each.resource == "serviceaccounts":
        return _Phase.ACCOUNTS
    if each.is_custom:
        return _Phase.CUSTOM
    return _Phase.DATA if each.document else _Phase.ENCRYPTED


def _reservations(restored: Sequence[Object], present: Present) -> Iterator[Put]:
    services = [each for each in restored if each.resource == SERVICES]
    addresses = [address for service in services for address in addresses_of(service)]
    for allocation in filter(None, map(present.get, BITMAP_KEYS)):
        value = reserve(allocation, addresses)
        if value != allocation.value:
            yield Put(allocation.key, value, {allocation.key: allocation.revision})


def _volume_of(each: Object, present: Present) -> Object | None:
    name = each.resource == CLAIMS and each.get("spec", "volumeName")
    return present.get(f"{VOLUMES}/{name}") if name else None


def _claim_keys(stateful_set: Object) -> Iterator[str]:
    first = stateful_set.get("spec", "ordinals", "start") or 0
    for template in dig_list(stateful_set.document, "spec", "volumeClaimTemplates"):
        stem = f"{dig(template, 'metadata', 'name')}-{stateful_set.name}"
        for ordinal in range(first, first + (stateful_set.get("spec", "replicas") or 0)):
            yield f"{CLAIMS}/{stateful_set.namespace}/{stem}-{ordinal}"


def _is_retained(volume: Object) -> bool:
    return bool(volume.get("spec", "persistentVolumeReclaimPolicy") == "Retain")


class _Planner:
    def __init__(self, objects: Sequence[Object], present: Present, now: float) -> None:
        self.decisions: dict[str, Decision] = {}
        """Owners precede their dependents."""
        self._visited: set[str] = set()
        self._past = by_key(objects)
        self._by_uid = {each.uid: each for each in objects if each.uid}
        self._present = present
        self._now = now

    def decide(self, each: Object) -> None:
        if each.key in self._visited:
            return
        self._visited.add(each.key)
        self.decisions[each.key] = Decision(each, *self._judge(each))

    def _judge(self, each: Object) -> tuple[Action, str]:
        if each.is_terminating:
            return Action.SKIP, "it was already being deleted"
        if is_regenerated(each, self._past):
            return Action.SKIP, "left to its controller"
        if current := self._current(each):
            action, note = _judge_existing(each, current)
            if action is Action.CANNOT and each.uid != current.uid and _is_bound_claim(each):
                note += f". {_locate_data(each, self._present)}"
            return action, note
        if has_expired(each, self._now):
            return Action.SKIP, "it is past its ttlSecondsAfterFinished"
        owners = [self._by_uid.get(uid) for uid in each.owner_uids]
        if owners and all(owner and has_expired(owner, self._now) for owner in owners):
            return Action.SKIP, "its Job has expired"
        if problem := self._problem(each):
            return Action.CANNOT, problem
        returning = [owner for owner in each.owners if self._will_exist(owner, each.namespace)]
        if each.owners and not returning:
            owner = each.owners[0]
            name = f"{str(owner.get('kind')).lower()}/{owner.get('name')}"
            return Action.CANNOT, f"it would be garbage collected without its old owner {name}"
        if each.resource == "statefulsets" and (missing := self._missing_claims(each)):
            names = ", ".join(key.rpartition("/")[2] for key in missing)
            return Action.RESTORE, f"these volumes will come back empty: {names}"
        return Action.RESTORE, _caveat(each)

    def _current(self, each: Object) -> Object | None:
        if each.namespace:  # One list serves all the objects of a resource.
            return self._present.below(f"{each.resource}/{each.namespace}").get(each.key)
        return self._present.get(each.key)

    def _will_exist(self, reference: Document, namespace: str) -> bool:
        if owner := self._by_uid.get(str(reference.get("uid"))):
            self.decide(owner)
            decision = self.decisions.get(owner.key)  # There is none in a cycle of owners.
            if decision and decision.action is Action.RESTORE:
                return True
            current = self._current(owner)
        else:
            current = self._present.find_owner(reference, namespace)
        return bool(current and current.uid == reference.get("uid") and not current.is_terminating)

    def _problem(self, each: Object) -> str | None:
        if not each.document and each.resource in _NEED_INSPECTION:
            return "it is encrypted or unreadable, so it cannot be checked"
        if each.resource == "pods":
            return "it has no controller, and would run again"
        if each.resource in _LIVE_STATE:
            return "what it stood for has been stopped or released"
        if each.resource == "jobs" and not each.is_finished_job:
            return "it had not finished, and would run again"
        if each.resource == VOLUMES and not _is_retained(each):
            return "its reclaim policy was not Retain, so its storage may be gone"
        if each.resource == CLAIMS:
            return self._claim_problem(each)
        if each.resource == SERVICES:
            return self._service_problem(each)
        if each.resource == "statefulsets":
            return self._stateful_set_problem(each)
        return self._definition_problem(each) if each.is_custom else None

    def _claim_problem(self, claim: Object) -> str | None:
        name = claim.get("spec", "volumeName")
        if not name:
            return None
        volume = _volume_of(claim, self._present)
        if volume is None or volume.is_terminating:
            return (
                f"its volume {name} has been deleted, so a new PVC will be empty;"
                f" {_if_retained(claim)}"
            )
        bound = volume.get("spec", "claimRef") or {}
        own = {"uid": claim.uid, "namespace": claim.namespace, "name": claim.name}
        if any(bound.get(field, value) != value for field, value in own.items()):
            return f"its volume {name} belongs to another PVC now"
        if not _is_retained(volume):
            return (
                f"its volume {name} is being reclaimed; if it is intact, set its policy to Retain"
            )
        return None

    def _missing_claims(self, stateful_set: Object) -> list[str]:
        def will_exist(key: str) -> bool:
            old = self._past.get(key)
            if current := self._present.get(key):
                return not current.is_terminating
            return bool(old and not old.is_terminating and not self._problem(old))

        return [key for key in _claim_keys(stateful_set) if not will_exist(key)]

    def _stateful_set_problem(self, stateful_set: Object) -> str | None:
        """Returns why a missing claim keeps a StatefulSet from being restored, or None.

        Its controller creates each missing claim, after which the old one cannot return.
        """
        for key in self._missing_claims(stateful_set):
            if claim := self._present.get(key):
                return f"{claim} is still being deleted; try again when it is gone"
            # Another installation may have left a volume for a claim of the same name.
            old = self._past.get(key)
            volumes = self._volumes_by_claim.get(key, [])
            own_name = old and old.get("spec", "volumeName")
            if own := [volume for volume in volumes if not own_name or volume.name == own_name]:
                return (
                    f"it would start empty, although the volume {own[0].name} still exists:"
                    f" first undelete pvc {key.rpartition('/')[2]}, or give an --at before its"
                    " deletion"
                )
        return None

    @cached_property
    def _volumes_by_claim(self) -> dict[str, list[Object]]:
        volumes: dict[str, list[Object]] = {}
        for volume in self._present.below(VOLUMES).values():
            if (claim := volume.get("spec", "claimRef")) and not volume.is_terminating:
                key = f"{CLAIMS}/{claim.get('namespace')}/{claim.get('name')}"
                volumes.setdefault(key, []).append(volume)
        return volumes

    def _service_problem(self, service: Object) -> str | None:
        for address in addresses_of(service):
            if other := self._services_by_address.get(address):
                what = "node port" if isinstance(address, int) else "cluster IP"
                return f"its {what} {address} belongs to {other.namespace}/{other.name} now"
        return None

    @cached_property
    def _services_by_address(self) -> dict[Address, Object]:
        services = self._present.below(SERVICES).values()
        return {address: service for service in services for address in addresses_of(service)}

    def _definition_problem(self, each: Object) -> str | None:
        group, _, plural = each.resource.partition("/")
        definition = self._present.get(f"{DEFINITIONS}/{plural}.{group}")
        if definition is None or definition.is_terminating:
            return f"its definition has been deleted: first undelete crd {plural}.{group}"
        # One object in a version that is no longer defined makes every list of its kind fail.
        version = str(each.get("apiVersion") or "").rpartition("/")[2]
        stored_versions = definition.get("status", "storedVersions")
        if version and stored_versions and version not in stored_versions:
            return f"its definition no longer stores the version {version}"
        return None


def _judge_existing(old: Object, current: Object) -> tuple[Action, str]:
    if current.is_terminating:
        return Action.CANNOT, "it is still being deleted; try again when it is gone"
    if old.value == current.value or (old.uid and old.uid == current.uid):
        return Action.KEEP, ""
    is_readable = old.uid and current.uid
    if not is_readable and old.created == current.created:
        return Action.KEEP, ""
    has_same_data = all(old.get(name) == current.get(name) for name in ("data", "binaryData"))
    if is_readable and old.resource in (SECRETS, "configmaps") and has_same_data:
        return Action.KEEP, "a new one has the same data"
    is_default_account = (old.resource, old.name) == ("serviceaccounts", "default")
    is_derived = old.resource in _WORKLOADS and old.has_controller
    if old.resource == NAMESPACES or is_default_account or is_derived:
        return Action.KEEP, "a new one has taken its place"
    if not is_readable:
        return Action.CANNOT, "it has been created again, and its encrypted content may differ"
    return Action.CANNOT, "a new one has taken its name"


def _caveat(each: Object) -> str:
    if each.resource == SERVICES and each.get("spec", "type") == "LoadBalancer":
        return "its load balancer may get another address"
    if can_skip_missed_runs(each):
        return "the runs that it has missed are skipped"
    if each.resource == "cronjobs":
        return "a run that it has missed starts at once"
    if each.resource == DEFINITIONS:
        return "without its custom resources"
    if each.is_custom and each.get("metadata", "finalizers"):
        return "what its finalizers have removed does not return"
    if len(each.owners) > 1:
        return "it has several owners: restart kube-controller-manager first"
    return ""
