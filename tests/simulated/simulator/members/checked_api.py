"""An Api whose every v3 response goes to the oracle."""

import asyncio
import json

import msgspec

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Api, Failed
from tests.simulated.simulator.members.oracle import plain
from tests.simulated.simulator.members.oracle.v3_responses import INVALID_TOKEN, V3Call
from vard_http._protobuf import messages as pb


class CheckedApi(Api):
    def __init__(self, world, timeout_seconds):
        super().__init__(timeout_seconds, varies_calls=world.choices.varied_calls)
        self._world = world

    async def call(self, *arguments, **options):
        """A short token can expire on one member while the final checks visit the others."""
        try:
            return await super().call(*arguments, **options)
        except Failed as error:
            if not (self._world.is_ending and str(error).endswith(INVALID_TOKEN)):
                raise
        return await super().call(*arguments, **options)

    async def request(self, host, *arguments, token=None, **options):
        """Root's token can also expire while the final checks read a long watch."""
        try:
            return await super().request(host, *arguments, token=token, **options)
        except Failed as error:
            if token or not (self._world.is_ending and INVALID_TOKEN in str(error)):
                raise
        await self._log_in(host, "root")
        return await super().request(host, *arguments, **options)

    async def send(self, host, method, request, response_type, token):
        send = super().send
        return await self._checked(
            host, request, token, lambda: send(host, method, request, response_type, token)
        )

    async def call_by_json(self, host, route, request, user):
        token = host.site.tokens.get(user)

        async def send():
            body = msgspec.to_builtins(request)
            errors = range(400, 600)
            content = await self.request(host, "POST", route, body, allow=errors, token=token)
            if not content.startswith(b"{"):
                raise Failed(f"{content!r}")
            fields = json.loads(content)
            if "code" in fields:
                raise Failed(fields["message"], fields["code"])
            return fields

        await self._checked(host, request, token, send, plain.from_json)

    async def slow_range(self, host, request, user, pause_seconds):
        """Writes and compactions go on while the response waits for its client."""
        token = host.site.tokens.get(user)

        async def send():
            async with self.stream(host, "KV/Range", pb.RangeResponse, token) as call:
                await call.send(request, last=True)
                await asyncio.sleep(pause_seconds)
                (response,) = [each async for each in call]
            return response

        await self._checked(host, request, token, send)

    async def range_stream(self, host, request, user, pause_seconds):
        """Its pieces add up to Range's response."""
        token = host.site.tokens.get(user)

        async def send():
            async with self.stream(host, "KV/RangeStream", pb.RangeStreamResponse, token) as call:
                await call.send(request, last=True)
                await asyncio.sleep(pause_seconds)
                pieces = [each.range_response async for each in call]
            pieces[-1].kvs = [kv for each in pieces for kv in each.kvs]
            return pieces[-1]

        await self._checked(host, request, token, send)

    async def keep_alive(self, host, requests, user, pause_seconds):
        """Sends all on one stream, which must respond to each in order."""
        token = host.site.tokens.get(user)
        checks = [V3Call(self._world.v3, host, each, token) for each in requests]
        async with self.stream(
            host, "Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, token
        ) as call:
            for request in requests:
                await call.send(request)
                await asyncio.sleep(pause_seconds)
            call.finish_sending()
            async for response in call:
                checks.pop(0).responded(plain.from_message(response))
        require(not checks, "output_correct", "keepalives have no response")

    async def _checked(self, host, request, token, send, convert=plain.from_message):
        if host.replica is None:
            raise Failed("the member has stopped")
        call = V3Call(self._world.v3, host, request, token)
        try:
            response = await send()
        except Failed as error:
            if error.is_rejection:
                call.rejected(str(error))
            raise
        call.responded(convert(response))
        return response
