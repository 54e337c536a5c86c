"""The test that docs/reference/http-servers.md shows. test_mounting_example.py compares the two."""

from vard_http.embed import Server
from vard_http.httpapi import create_app


async def test_a_key_can_be_written_and_read(aiohttp_client):
    async with Server(shared_loop=True) as etcd:
        client = await aiohttp_client(create_app(etcd.member))

        created = await client.put("/v2/keys/colour", data={"value": "red"})
        assert created.status == 201

        found = await client.get("/v2/keys/colour")
        assert (await found.json())["node"]["value"] == "red"
