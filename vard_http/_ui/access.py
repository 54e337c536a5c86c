"""Has what the web UI's endpoints share: their paths, their responses and the user's account."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec

from vard_http._api.common.request import CONTENT_JSON, Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._statemachine.v2 import StoreError


def uncached_json(body: object) -> Response:
    """Returns a JSON response that must not be cached. A msgspec.Raw in `body` is copied as is."""
    headers = ((b"Cache-Control", b"no-store"), CONTENT_JSON)
    # orjson cannot embed the msgspec.Raw fragments that the store has already rendered.
    return Response(200, headers, msgspec.json.encode(body))


def key_of(request: Request) -> bytes:
    """Returns the key in a request path of the form /ui/NAME/KEY. The root is `/`."""
    _, _, _, *names = request.path.split(b"/")
    return b"/" + b"/".join(names).strip(b"/")


async def account(service: Service, request: Request) -> Response:
    """Handles GET /ui/account. Returns 200 if the name and password are correct, or else 401."""
    try:
        user = await service.v2_api.authorizer.authenticate(request.credentials)
    except StoreError as error:
        return service.v2_api.error_response(error)
    if user is None:
        return message_response(401, "Wrong name or password")
    return uncached_json({"user": user.name.decode()})


@asynccontextmanager
async def turn_for_long_response(service: Service, request: Request) -> AsyncIterator[None]:
    """Lets one long response be built at a time, and only while the clients' memory has room."""
    async with service.search_lock.hold(request.address):
        await service.memory.uncongested(request.address)
        yield
