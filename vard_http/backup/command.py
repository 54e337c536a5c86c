"""The commands `vard-http backup`, `restore` and `import`."""

import getpass
import tomllib
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, TypeVar

from vard_http.backup import TransferError, archive, say
from vard_http.backup.copy_v2 import BulkWriter, V2Copier, V2Missing, follow
from vard_http.backup.copy_v3 import V3Server, copy_accounts, copy_v3
from vard_http.backup.etcd import read_data_directory, read_snapshot_file
from vard_http.backup.new_cluster import make_data_directory, plan_cluster, require_absent
from vard_http.backup.tree import path_of
from vard_http.client import Client, ClientError, Tls
from vard_http.client import v3 as v3client
from vard_http.client.v3.messages import PERMISSION_DENIED, Refused, V3Missing
from vard_http.config.identity import format_id
from vard_http.storage import StorageError
from vard_http.v2.store import CommandError, StoreSnapshotError

T = TypeVar("T")
Run = Callable[[Namespace], None]
Login = tuple[str, str]
"""A user's name and password."""

REQUEST_SECONDS: Final = 60.0


def main(argv: Sequence[str], **more: Run) -> int:
    """Run the command that `argv` begins with, one of COMMANDS or `more`; returns the exit status.

    That is 0 if all was done, 1 if not, 2 for wrong arguments.
    """
    try:
        arguments = _parser({**COMMANDS, **more}).parse_args(argv)
        arguments.run(arguments)
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else 2
    except (
        TransferError,
        ClientError,
        StorageError,
        StoreSnapshotError,
        CommandError,
        OSError,
    ) as error:
        say(f"vard-http {argv[0]}: {error}")
        return 1
    except KeyboardInterrupt:
        say(f"vard-http {argv[0]}: interrupted")
        return 130
    return 0


def _parser(known: Mapping[str, Run]) -> ArgumentParser:
    """The commands with their options, which are in options.toml."""
    parser = ArgumentParser("vard-http", allow_abbrev=False)
    commands = parser.add_subparsers(required=True)
    table = tomllib.loads(Path(__file__).with_name("options.toml").read_text("utf-8"))
    for name, run in known.items():
        about = table[name].pop("about")
        command = commands.add_parser(name, help=about, description=about, allow_abbrev=False)
        command.set_defaults(run=run, refuse=command.error)
        for title, options in table[name].items():
            group = command.add_argument_group(title)
            for option, settings in options.items():
                if "metavar" not in settings:
                    settings["action"] = "store_true"
                elif settings["metavar"] in ("DIR", "FILE"):
                    settings["type"] = Path
                group.add_argument(option, **settings)
    return parser


def _backup(arguments: Namespace) -> None:
    path: Path = arguments.FILE
    if arguments.endpoint and arguments.data_dir:
        arguments.reject("--endpoint is not allowed with --data-dir")
    password = ""
    if arguments.reset_root:
        if arguments.data_dir is None:
            raise TransferError("--reset-root is for who has the disk: give --data-dir")
        password = getpass.getpass("New password of root: ")
        if not password:
            raise TransferError("the new password of root is empty")

    def progress(size: int) -> None:
        say(f"{size >> 20} MiB", passing=True)

    if arguments.data_dir is not None:
        content = archive.read_member(arguments.data_dir, password.encode())
        parts = archive.write_archive(content.header, content.chunks())
        head = archive.save_verified(path, parts, progress)
    else:
        url = arguments.endpoint or "http://127.0.0.1:2379"
        client = client_of(Client, arguments, url, "", login_of(arguments, ""))
        head = archive.back_up_member(client, path, progress)
    say(
        f"{path}: cluster {format_id(head.cluster_id)} at index {head.etcd_index}"
        f" (Raft index {head.raft_index}, term {head.raft_term}), {path.stat().st_size} bytes"
    )


def _restore(arguments: Namespace) -> None:
    require_absent(arguments.data_dir)
    with arguments.FILE.open("rb") as file:
        ours = file.read(len(archive.MAGIC)) == archive.MAGIC
    if ours:
        content = archive.read_backup(arguments.FILE)
    else:
        content = read_snapshot_file(arguments.FILE, arguments.data_dir)
    _make(arguments, arguments.data_dir, content)


def _import(arguments: Namespace) -> None:
    online = (arguments.source, arguments.target)
    offline = (arguments.data_dir, arguments.record_in)
    if all(online) and not any(offline):
        _import_keys(arguments)
    elif all(offline) and not any(online):
        require_absent(arguments.record_in)
        content = read_data_directory(arguments.data_dir, arguments.wal_dir, arguments.record_in)
        _make(arguments, arguments.record_in, content)
    else:
        arguments.reject("give --from and --to, or --data-dir and --into")


def _import_keys(arguments: Namespace) -> None:
    """Copy what both APIs of the source have, either of which each side may lack."""
    logins = login_of(arguments, "from_"), login_of(arguments, "to_")
    source = client_of(Client, arguments, arguments.source, "from_", logins[0])
    target = client_of(Client, arguments, arguments.target, "to_", logins[1])
    if arguments.follow:
        import_v2(arguments, source, target, follows=True)
        return
    try:
        v3 = V3Server(client_of(v3client.Client, arguments, arguments.source, "from_", logins[0]))
    except V3Missing:
        import_v2(arguments, source, target)
        return
    left_out = None
    try:
        import_v2(arguments, source, target)
    except V2Missing as missing:
        say(str(missing))
        left_out = missing if missing.url == arguments.target else None
    try:
        login = logins[1] or logins[0]
        target_v3 = V3Server(client_of(v3client.Client, arguments, arguments.target, "to_", login))
    except V3Missing as missing:
        if v3.is_authenticated or any(v3.all_keys()):
            raise TransferError(
                f"what the v3 API of {v3.url} has was left out: {missing}. If that is a gateway,"
                " import it into the etcd behind"
            ) from missing
    else:
        _import_v3(arguments, v3, target_v3)
    if left_out is not None:
        raise TransferError(f"v2's keys were left out: {left_out.url} does not serve the v2 API")


def import_v2(
    arguments: Namespace,
    source: Client,
    target: Client,
    *,
    follows: bool = False,
    ahead: BulkWriter | None = None,
) -> None:
    """Copy v2's keys; who `follows` goes on until Ctrl-C."""
    hidden = [path_of(path) for path in arguments.hidden]
    copying = V2Copier(
        *(source, target, hidden, lambda done, of: say(f"{done} of {of} nodes", passing=True)),
        overwrite=arguments.overwrite,
        bulk_writer=ahead,
    )
    for line in follow(copying) if follows else copying.copy():
        say(line)


def _import_v3(arguments: Namespace, source: V3Server, target: V3Server) -> None:
    for line in copy_v3(source, target, overwrite=arguments.overwrite):
        say(line)
    try:
        for line in copy_accounts(source, target, overwrite=arguments.overwrite):
            say(line)
    except Refused as refusal:
        if refusal.code != PERMISSION_DENIED:
            raise
        say(f"users and roles were left out, as only role root may copy them: {refusal}")


def _make(arguments: Namespace, data_dir: Path, content: archive.Content) -> None:
    for note in content.notes:
        say(note)
    plan = plan_cluster(
        arguments.name, arguments.initial_cluster, arguments.initial_cluster_token, content
    )
    make_data_directory(data_dir, plan, content)
    say(f"{data_dir}: {plan.identity}, one of {len(plan.members)}, at index {content.store.index}")


def login_of(arguments: Namespace, prefix: str) -> Login | None:
    """Name and password by the options that begin with `prefix`; asks for a missing password."""
    name, colon, password = vars(arguments)[f"{prefix}user"].partition(":")
    if name and not colon:
        password = getpass.getpass(f"Password of {name}: ")
    return (name, password) if name else None


def client_of(
    kind: Callable[..., T], arguments: Namespace, url: str, prefix: str, login: Login | None
) -> T:
    """A client of the one server at `url`, with the options that begin with `prefix`."""
    options = vars(arguments)
    ca, cert, key = (options[f"{prefix}{name}_file"] for name in ("ca", "cert", "key"))
    name, password = login or (None, None)
    tls = Tls(ca, cert, key) if ca or cert else None
    try:
        return kind([url], username=name, password=password, tls=tls, timeout=REQUEST_SECONDS)
    except ValueError as error:
        raise TransferError(str(error)) from error


COMMANDS: Final = {"backup": _backup, "restore": _restore, "import": _import}
