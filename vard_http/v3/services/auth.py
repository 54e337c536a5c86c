"""The service Auth: who is known, and what they may do (contract 6)."""

from base64 import b64decode
from typing import Any, Final

from vard_http.v2.api.passwords import NO_HASH, PasswordChecker, as_v3_user
from vard_http.v2.store import StoreError
from vard_http.v2.store.auth_model import ACCEPTED_BCRYPT_HASH
from vard_http.v3.mvcc.auth_store import AUTH_READ_REQUESTS, AUTH_WRITE_REQUESTS
from vard_http.v3.mvcc.errors import (
    AUTH_DISABLED,
    AUTH_FAILED,
    INVALID_ARGUMENT,
    NO_PASSWORD,
    TOO_MANY_REQUESTS,
    Status,
)
from vard_http.v3.pb import administration as pb
from vard_http.v3.rpc.calls import Call, Method, Methods, Unary, call_locally, task_handler
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.kv import Services

_PREFIX: Final = "/etcdserverpb.Auth/"

_UNUSABLE_HASH: Final = Status(
    INVALID_ARGUMENT, "auth: hashedPassword is not a bcrypt hash with a cost from 4 to 14"
)


class AuthService:
    """Passwords are hashed and compared in threads, before anything gets into the log."""

    def __init__(self, services: Services, door: Authorizer, passwords: PasswordChecker) -> None:
        self._services = services
        self._door = door
        self._passwords = passwords

    def methods(self) -> Methods:
        found: dict[str, Method] = {
            "Authenticate": Unary(pb.AuthenticateRequest, task_handler(self.authenticate))
        }
        for request in (*AUTH_WRITE_REQUESTS.values(), *AUTH_READ_REQUESTS):
            name = request.__name__.removesuffix("Request")
            method = Unary(request, self._services.propose)
            if request in AUTH_READ_REQUESTS:
                method = Unary(request, self._services.ask_users)
            elif request in (pb.AuthUserAddRequest, pb.AuthUserChangePasswordRequest):
                method = Unary(request, task_handler(self.set_password))
            found[name if "able" in name else name.removeprefix("Auth")] = method
        del found["Session"]
        return {f"{_PREFIX}{name}".encode(): method for name, method in found.items()}

    async def set_password(self, call: Call, request: Any) -> Any:
        """UserAdd and UserChangePassword: the log gets the bare bcrypt hash only.

        Members of every version store what the entry holds, so all forms are resolved here.
        """
        await self._door.authorize(call, request)
        options = getattr(request, "options", None)
        if options is not None and options.no_password:
            request.hashedPassword = ""
        elif request.name:
            request.hashedPassword = await self._hash_of(request.password, request.hashedPassword)
        request.password = ""
        return await call_locally(call, self._services.propose, request)

    async def _hash_of(self, password: str, hashed: str) -> str:
        """The hash to store for a request's two fields. Raises StatusError.

        A bare hash wins over `password`, because `vard-http import` sends both. etcd's form, the
        base64 of a hash, counts only without a password.
        """
        if ACCEPTED_BCRYPT_HASH.fullmatch(hashed):
            return hashed
        if password or not hashed:
            return (await self._passwords.hash(_bytes(password))).decode()
        if hashed.startswith("$2"):
            raise _UNUSABLE_HASH.error()
        try:
            decoded = b64decode(hashed.replace("\r", "").replace("\n", ""), validate=True)
        except ValueError:
            raise NO_PASSWORD.error() from None  # etcd's status for bad base64
        if not ACCEPTED_BCRYPT_HASH.fullmatch(bare := decoded.decode("latin-1")):
            raise _UNUSABLE_HASH.error()
        return bare

    async def authenticate(self, call: Call, request: pb.AuthenticateRequest) -> Any:
        store = await self._services.current()
        if not store.auth.enabled:
            raise AUTH_DISABLED.error()
        user = store.auth.users.get(request.name)
        if user is not None and user.options is not None and user.options.no_password:
            raise NO_PASSWORD.error()
        stored = NO_HASH if user is None else user.password
        known, password = as_v3_user(_bytes(request.name), stored), _bytes(request.password)
        try:
            right = await self._passwords.verify(known, password, _address(call.peer))
        except StoreError:
            raise TOO_MANY_REQUESTS.error() from None
        if not right:
            raise AUTH_FAILED.error()
        token = self._door.tokens.make((request.name, store.auth.revision), store.applied)
        session = pb.Session(name=request.name, token=token, hashedPassword=stored)
        return await call_locally(call, self._services.propose, session)


def _address(peer: str) -> str:
    """The IP address of a caller, who may be known with his port."""
    has_port = peer.startswith("[") or peer.count(":") == 1
    return (peer.rpartition(":")[0] if has_port else peer).strip("[]")


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
