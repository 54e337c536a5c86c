"""The Auth service (v3 contract 6.1 to 6.3)."""

from tests.simulated.simulator.model.state import User, kind_of, reject_if, response, without

ROOT = "root"
DISABLED = "authentication is not enabled"
WRONG_PASSWORD = "authentication failed, invalid user ID or password"


def execute(accounts, request):
    """Returns the next accounts and the response."""
    match kind_of(request):
        case "AuthStatus":
            return accounts, response(enabled=accounts.is_enabled, authRevision=accounts.revision)
        case "AuthUserList":
            return accounts, response(users=sorted(accounts.users))
        case "AuthRoleList":
            return accounts, response(roles=sorted(accounts.roles))
        case "AuthUserGet":
            return accounts, response(roles=sorted(_user(accounts, request.name).roles))
        case "AuthRoleGet":
            grants = sorted(_role(accounts, request.role).items())
            listed = [response(permType=how, key=key, range_end=end) for (key, end), how in grants]
            return accounts, response(perm=listed)
        case kind if kind.startswith("AuthUser"):
            return _change_user(accounts, request), {}
        case kind if kind.startswith("AuthRole"):
            return _change_role(accounts, request), {}
        case "Session":
            return _log_in(accounts, request), {}
    return _switch(accounts, enable=kind_of(request) == "AuthEnable"), {}


def _log_in(accounts, session):
    reject_if(not accounts.is_enabled, DISABLED)
    user = accounts.users.get(session.name)
    reject_if(user is None or user.password_hash != session.hashedPassword, WRONG_PASSWORD)
    return accounts._replace(tokens=accounts.tokens | {session.token: session.name})


def _switch(accounts, *, enable):
    if enable == accounts.is_enabled:
        return accounts
    if not enable:
        return _revised(accounts, is_enabled=False, tokens={})
    reject_if(ROOT not in accounts.users, "root user does not exist")
    reject_if(ROOT not in accounts.users[ROOT].roles, "root user does not have root role")
    return accounts._replace(is_enabled=True)


def _change_user(accounts, request):
    kind = kind_of(request).removeprefix("AuthUser")
    name = request.user if kind == "GrantRole" else request.name
    if kind == "Add":
        reject_if(name in accounts.users, "user name already exists")
    user = User(b"") if kind == "Add" else _user(accounts, name)
    tokens = {token: owner for token, owner in accounts.tokens.items() if owner != name}
    match kind:
        case "Add" | "ChangePassword":
            accounts = accounts._replace(tokens=tokens)
            user = user._replace(password_hash=request.hashedPassword.encode())
        case "Delete":
            _protect_root(accounts, name)
            return _revised(accounts, users=without(accounts.users, name), tokens=tokens)
        case "GrantRole":
            if request.role != ROOT:
                _role(accounts, request.role)
            if request.role in user.roles:
                return accounts
            user = user._replace(roles=user.roles | {request.role})
        case "RevokeRole":
            _protect_root(accounts, name, request.role)
            reject_if(request.role not in user.roles, "role is not granted to the user")
            user = user._replace(roles=user.roles - {request.role})
    return _revised(accounts, users=accounts.users | {name: user})


def _change_role(accounts, request):
    kind = kind_of(request).removeprefix("AuthRole")
    name = request.name if kind in ("Add", "GrantPermission") else request.role
    match kind:
        case "Add":
            reject_if(name in accounts.roles, "role name already exists")
            grants = {}
        case "Delete":
            _protect_root(accounts, name)
            _role(accounts, name)
            users = {
                each: user._replace(roles=user.roles - {name})
                for each, user in accounts.users.items()
            }
            return _revised(accounts, users=users, roles=without(accounts.roles, name))
        case "GrantPermission":
            new = request.perm
            grants = _role(accounts, name) | {(new.key, new.range_end): new.permType}
        case "RevokePermission":
            grants = without(_role(accounts, name), (request.key, request.range_end))
            reject_if(grants == accounts.roles[name], "permission is not granted to the role")
    return _revised(accounts, roles=accounts.roles | {name: grants})


def _revised(accounts, **changes):
    return accounts._replace(revision=accounts.revision + 1, **changes)


def _protect_root(accounts, *names):
    reject_if(accounts.is_enabled and set(names) == {ROOT}, "invalid auth management")


def _user(accounts, name):
    reject_if(name not in accounts.users, "user name not found")
    return accounts.users[name]


def _role(accounts, name):
    reject_if(name not in accounts.roles, "role name not found")
    return accounts.roles[name]
