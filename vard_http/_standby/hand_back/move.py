"""Performs the steps of a hand-back, each after the journal has recorded it."""

import asyncio
import dataclasses
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import asdict, replace

from vard_http._protobuf import messages as pb
from vard_http._protobuf.fences import alarms_of_hand_back
from vard_http._protobuf.messages import AlarmAction, AlarmType
from vard_http._standby.errors import Refused
from vard_http._standby.hand_back.decision import (
    REMEDY_FOR_QUOTA,
    Conflict,
    Endpoint,
    Release,
    Released,
    Side,
    Undo,
    Unfenced,
    Wait,
    decide,
)
from vard_http._standby.hand_back.journal import Fingerprint, Journal, Record, Step
from vard_http._standby.hand_back.members import (
    CALL_ERRORS,
    Members,
    has_history,
    read_auth,
    read_fingerprint,
    save_with_fingerprint,
)
from vard_http._standby.source import Source, SourceConnection
from vard_http._standby.tasks import all_of, now

POLL_SECONDS: Final = 0.1
_QUIET_SECONDS: Final = 2.0
"""A wait is reported only if it is longer than an election."""

_WRITE_TTL_SECONDS: Final = 60
_ETCD_COMMIT_SECONDS: Final = 0.3
"""Each member of etcd commits its database every 0.1 s. A kill before that would lose the write."""

_STOP_ETCD: Final = "stop it, which loses what it has accepted, and repeat this command"
_KEEP_ETCD: Final = "keep it, leave the old cluster stopped or fenced, and delete the journal"


class Conflicting(Refused):
    """Reports that somebody may have acted outside the journal.

    Its text has all the advice that is safe.
    """


class Move:
    """Performs one hand-back, from the fence to the release or the undo.

    Its methods raise Refused, CALL_ERRORS and OSError. `conclude` continues after each.
    """

    def __init__(
        self,
        source: Source,
        journal: Journal,
        record: Record,
        report: Callable[[str], None],
    ) -> None:
        """Continues from `record`."""
        self.record = record
        self.has_switched = False
        """Whether this run has seen the operator's command succeed."""
        self._journal = journal
        self._scratch = journal.snapshot.parent
        self._report = report
        urls = list(dict.fromkeys([*record.old_urls, *record.etcd_urls]))
        self._members = Members(dataclasses.replace(source, urls=urls), record.old_id)

    @property
    def saved(self) -> Fingerprint:
        if self.record.saved is None:
            raise Refused(f"{self._journal.path} does not describe the snapshot")
        return self.record.saved

    def _write(self, record: Record) -> None:
        self._journal.write(record)
        self.record = record

    async def fence_and_save(self) -> None:
        url = self.record.old_urls[0]
        self._write(self.record)
        # It holds the hashes of the passwords.
        descriptor = os.open(self._journal.snapshot, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "w+b") as file:
            async with self._members.connect(url, Side.OLD) as connection:
                await connection.set_fence(AlarmAction.ACTIVATE, self.record.fence)
                saved = await save_with_fingerprint(connection, file, self._scratch)
                if change := await self._find_change(connection, saved):
                    raise Refused(change)
        self._write(replace(self.record, step=Step.SWITCHING, saved=saved))

    async def watch_fence(self) -> None:
        """Raises Refused once the old cluster has something that the snapshot lacks.

        Otherwise it runs until cancelled. It notices v2 keys, further alarms and an abandoned move
        while the old cluster can still be kept. The release does not depend on it.
        """
        while True:
            for url in self.record.old_urls:
                with suppress(*CALL_ERRORS):
                    await self._watch_fence_at(url)
            await asyncio.sleep(POLL_SECONDS)

    async def _watch_fence_at(self, url: str) -> None:
        async with self._members.connect(url, Side.OLD) as connection:
            while not (change := await self._find_change(connection, self.saved)):  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)
        self._rule_out_release()
        raise Refused(change)

    async def _find_change(self, old: SourceConnection, saved: Fingerprint) -> str:
        if await old.alarms() != {(AlarmType.CORRUPT, self.record.fence)}:
            return "the fence was removed, or the cluster has raised another alarm"
        if (await old.header()).revision != saved.revision:
            return "the cluster accepted a write in spite of the fence"
        if await read_auth(old, self._scratch) != saved.auth:
            return "users or roles were changed after the snapshot"
        if not self.record.discards_v2 and await old.source.has_v2_keys(old.url):
            return "a v2 key was written, which etcd would not get: see --discard-v2"
        return ""

    def _rule_out_release(self) -> None:
        """Records that the hand-back can only be undone, if the release has not begun.

        Works on a full disk too, which the snapshot or its restore may have caused.
        """
        if self.record.step is Step.SWITCHING:
            self.record = replace(self.record, step=Step.UNDOING)
        if self.record.step is Step.UNDOING:
            try:
                self._journal.write(self.record)
            except OSError:
                self._journal.discard()  # Without a journal, no run releases etcd either.

    async def conclude(self, seconds: float, *, prefers_undo: bool) -> None:
        """Removes the fence of one side. `record.step` is DONE afterwards if that was etcd."""
        started = now()
        reported = set()
        while True:
            try:
                reason = await self._try_to_conclude(prefers_undo=prefers_undo)
            except CALL_ERRORS as error:
                reason = f"a request failed: {error}"
            if not reason:
                return
            if now() - started >= seconds:
                raise Refused(reason)
            if now() - started >= _QUIET_SECONDS and reason not in reported:
                reported.add(reason)
                self._report(f"waiting: {reason}")
            await asyncio.sleep(POLL_SECONDS)

    async def _try_to_conclude(self, *, prefers_undo: bool) -> str:
        """Surveys both sides and acts on the decision. Returns what it has to wait for, or ""."""
        found = await self._members.survey()
        if any(endpoint.was_disarmed(self.record.fence) for endpoint in found):
            self._rule_out_release()
        match decide(self.record, found, prefers_undo=prefers_undo):
            case Wait(reason):
                return reason
            case Conflict(reason):
                raise Conflicting(reason)
            case Unfenced(url) as unfenced:
                raise Conflicting(f"{unfenced.reason}. {await self._advise_on_unfenced(url)}.")
            case Undo(url):
                await self._undo(url)
            case Release(members):
                await self._release(members)
            case Released(url):
                async with self._members.connect(url, Side.ETCD) as connection:
                    await self._finish(connection)
        return ""

    async def _advise_on_unfenced(self, url: str) -> str:
        """Returns whether to keep or to stop an etcd that accepts writes, as advice.

        The operator cannot tell: a restore also succeeds if etcd then uses another directory.
        """
        if self.record.step is not Step.SWITCHING:
            return _STOP_ETCD.capitalize()
        async with self._members.connect(url, Side.ETCD) as connection:
            is_restored = await has_history(connection, self.saved)
        if is_restored is None:
            return (
                "It cannot be compared with the snapshot, so look there for the last writes before"
                f" the fence. If it has them, {_KEEP_ETCD}. Otherwise {_STOP_ETCD}"
            )
        if is_restored:
            return f"It has the snapshot's keys: {_KEEP_ETCD}"
        return f"It lacks the snapshot's keys: {_STOP_ETCD}"

    async def _undo(self, url: str) -> None:
        async with self._members.connect(url, Side.OLD) as connection:
            self._rule_out_release()
            for fence in alarms_of_hand_back(self.record.fence):
                await connection.set_fence(AlarmAction.DEACTIVATE, fence)
        self._journal.discard()

    async def _release(self, members: Sequence[Endpoint]) -> None:
        await all_of(self._compare(member.url) for member in members)
        async with self._members.connect(members[0].url, Side.ETCD) as connection:
            if self.record.step is Step.UNDOING:
                raise Refused("the old cluster has changed meanwhile")
            self._write(replace(self.record, step=Step.RELEASING, etcd_id=members[0].cluster_id))
            await connection.set_fence(AlarmAction.DEACTIVATE, self.record.fence)
            await self._finish(connection)

    async def _compare(self, url: str) -> None:
        async with self._members.connect(url, Side.ETCD) as connection:
            quota = await connection.quota_bytes()
            if quota and 0 < quota <= (await connection.status()).dbSize:
                raise Refused(f"the data exceeds the quota of {url}: {REMEDY_FOR_QUOTA}")
            found = await read_fingerprint(connection, self._scratch)
        if found.auth != self.saved.auth:
            raise Refused(f"users or roles were changed at {url} under the fence: restore it again")
        for name, value in asdict(found).items():
            if value != (expected := getattr(self.saved, name)):
                raise Refused(f"{url} has the {name} {value}, but the old cluster had {expected}")

    async def _finish(self, etcd: SourceConnection) -> None:
        revision = (await etcd.header()).revision
        if revision < self.saved.revision:
            raise Refused(f"{etcd.url} has lost the snapshot's data: stop it")
        if await read_auth(etcd, self._scratch) != self.saved.auth:
            self._report("warning: check etcd's users and roles, which have changed meanwhile")
        if revision == self.saved.revision and (await etcd.status()).version.startswith("3.4."):
            await self._write_once(etcd)
        self._write(replace(self.record, step=Step.DONE))

    async def _write_once(self, etcd: SourceConnection) -> None:
        """Puts a key and deletes it again, so that etcd 3.4 stores its position in the log.

        Otherwise a restart replays the log without the alarm, and applies what that has rejected.
        The lease removes the key even if this is interrupted.
        """
        grant = pb.LeaseGrantRequest(TTL=_WRITE_TTL_SECONDS)
        lease = (await etcd.call("Lease/LeaseGrant", grant, pb.LeaseGrantResponse)).ID
        put = pb.PutRequest(key=b"vard-hand-back-%x" % self.record.fence, lease=lease)
        await etcd.call("KV/Put", put, pb.PutResponse)
        await etcd.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(lease), pb.Headed)
        await asyncio.sleep(_ETCD_COMMIT_SECONDS)
