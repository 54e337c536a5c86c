"""Serves the sections of the manual that the UI's findings cite."""

import asyncio
from typing import Final
from urllib.parse import unquote

from vard_http._api.common.request import TEXT, Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._util import manual

_PREFIX: Final = b"/ui/docs/"
_HEADERS: Final = ((b"Content-Type", TEXT), (b"X-Content-Type-Options", b"nosniff"))


async def manual_page(_: Service, request: Request) -> Response:
    """Handles GET /ui/docs/PAGE?SECTION. A browser would not send the section after a `#`."""
    page = request.path.removeprefix(_PREFIX).decode("utf-8", "replace")
    section = unquote(request.query.decode("utf-8", "replace"))
    try:
        text = await asyncio.to_thread(manual.read, f"{page}#{section}")
    except manual.NotInManual as error:
        return message_response(404, str(error))
    return Response(200, _HEADERS, text.encode())
