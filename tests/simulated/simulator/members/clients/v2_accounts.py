"""Changes what a v2 user of its own may do, and tries that out (v2 contract 14).

v2 authorizes by the member's own state, so a round stays on one member. It ends at the first
request whose outcome is unknown.
"""

import json
from base64 import b64encode

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD, Failed

_PATTERNS = ("/own/a", "/own/a*", "/own/b/*", "/own/*")
_PATHS = ("/own/a", "/own/ab", "/own/b/c")


async def v2_accounts(world, host, rng):
    if world.choices.standby_size:
        return  # Its requests to the source's v2 would need the account too.
    account = _Account(world, host, f"u{rng.getrandbits(32)}")
    await account.create()
    for _ in range(10):
        await rng.choice((account.change_role, account.change_role, account.change_user))(rng)
        for _ in range(3):
            await account.try_access(rng)


class _Account:
    """The user and its role have the same name."""

    def __init__(self, world, host, name):
        self._world = world
        self._host = host
        self._member = host.member
        self._name = name
        self._password = "first"
        self._has_role = True
        self._patterns = {"read": set(), "write": set()}

    async def _send(self, method, target, body=None, login=f"root:{PASSWORD}"):
        if self._host.member is not self._member:
            raise Failed("the member has restarted")
        token = "Basic " + b64encode(login.encode()).decode()
        async with self._world.api.open(self._host, method, target, body, token) as response:
            content = await response.read(1 << 20)
        if response.status >= 429:
            raise Failed(f"status {response.status}: {content!r}")
        return response.status, content

    async def _put(self, kind, **fields):
        target = f"/v2/auth/{kind}s/{self._name}"
        status, content = await self._send("PUT", target, {kind: self._name, **fields})
        require(status < 300, "permissions_hold", (fields, content))
        return json.loads(content)

    async def create(self):
        _, state = await self._send("GET", "/v2/auth/enable")
        if not json.loads(state)["enabled"]:
            root = {"user": "root", "password": PASSWORD, "roles": ["root"]}
            await self._send("PUT", "/v2/auth/users/root", root)
            await self._send("PUT", "/v2/auth/enable")
        await self._put("role")
        await self._put("user", password=self._password, roles=[self._name])

    async def change_role(self, rng):
        access = rng.choice(("read", "write"))
        pattern = rng.choice(_PATTERNS)
        change = "revoke" if pattern in self._patterns[access] else "grant"
        self._patterns[access] ^= {pattern}
        role = await self._put("role", **{change: {"kv": {access: [pattern]}}})
        expected = {name: sorted(each) for name, each in self._patterns.items()}
        require(role["permissions"]["kv"] == expected, "permissions_hold", role)

    async def change_user(self, rng):
        if self._has_role and rng.random() < 0.5:
            self._password += "+"
            await self._put("user", password=self._password)
        else:
            await self._put("user", **{"revoke" if self._has_role else "grant": [self._name]})
            self._has_role = not self._has_role

    async def try_access(self, rng):
        method, access = rng.choice((("GET", "read"), ("DELETE", "write")))
        path = rng.choice(_PATHS)
        recursive = rng.random() < 0.4
        password = self._password if rng.random() < 0.95 else "first"
        is_granted = any(
            path.startswith(each[:-1]) if each.endswith("*") else path == each and not recursive
            for each in self._patterns[access]
        )
        is_allowed = is_granted and self._has_role and password == self._password
        target = f"/v2/keys{path}?recursive={recursive}"
        status, _ = await self._send(method, target, login=f"{self._name}:{password}")
        require(status == (404 if is_allowed else 401), "permissions_hold", (target, status))
        if access == "read":
            query = {"api": 2, "key": b64encode(path.encode()).decode(), "below": recursive}
            status, _ = await self._send("POST", "/vard/history", query, f"{self._name}:{password}")
            require((status != 401) == is_allowed, "permissions_hold", (query, status))
        self._world.count("checked operation")
