"""Leaves a token unused for longer than its TTL, possibly across a restart."""

import asyncio
import contextlib

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import nemesis
from tests.simulated.simulator.members.api import PASSWORD, V2_ROOT_TOKEN, Failed
from tests.simulated.simulator.members.oracle.steps import Interval
from vard_http._protobuf.administration import AuthenticateRequest
from vard_http._protobuf.messages import RangeRequest, RangeResponse


async def idle_tokens(world, host, rng):
    seconds = 1.05 * world.choices.token_seconds / (1 - world.choices.skew)
    if seconds > 3:
        return
    login = await world.api.call(host, "Auth/Authenticate", AuthenticateRequest("root", PASSWORD))
    if login.token == V2_ROOT_TOKEN:
        return  # It is the password itself, and has no TTL.
    branch = host.branch
    await asyncio.sleep(seconds)
    if nemesis.kill in world.choices.faults and rng.random() < 0.5:
        host.kill()
        await asyncio.sleep(0.3)
    logged = (login.header.raft_term, world.v3.login_indexes[login.token])
    # A member that has lost the entry gets it again, and cannot know its age.
    is_replayed = all(each <= end for each, end in zip(logged, host.loaded_end, strict=True))
    applied_at = host.tokens.get(login.token)
    is_idle = applied_at is not None and world.seconds - applied_at >= seconds
    if not host.is_serving or host.branch != branch or not (is_idle or is_replayed):
        return
    interval = Interval(world.v3, host)
    with contextlib.suppress(Failed):
        await world.api.send(host, "KV/Range", RangeRequest(b"k"), RangeResponse, login.token)
        has_auth = all(step.state.accounts.is_enabled for step in interval.steps(stale=True))
        require(not has_auth, "tokens_expire", host.name)
    world.count("token expired")
