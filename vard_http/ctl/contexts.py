"""`vardctl context`: clusters by name, each with what the global options say of it."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from vard_http.ctl.console import ExitCode, command_error, echo
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.session import DEFAULT_ENDPOINTS, Options, Session, pass_session

_FILES: Final = ("cert_file", "key_file", "ca_file")
_CLUSTER: Final = ("endpoints", "discovery_srv", "discovery_srv_name", "insecure_discovery")


@dataclass
class Contexts:
    """Those of this user: global options by name, and the name of the one in use, if any."""

    kept: dict[str, dict[str, Any]] = field(default_factory=dict)
    in_use: str = ""

    @staticmethod
    def path() -> Path:
        return Path(click.get_app_dir("vardctl"), "contexts.json")

    @classmethod
    def read(cls) -> "Contexts":
        """Raises Failed for a file that is not ours."""
        try:
            return cls(**json.loads(cls.path().read_text()))
        except FileNotFoundError:
            return cls()
        except (OSError, ValueError, TypeError) as error:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{cls.path()}: {error}") from error

    def write(self) -> None:
        self.path().parent.mkdir(parents=True, exist_ok=True)
        self.path().write_text(json.dumps(vars(self), indent=2) + "\n")

    def find(self, name: str) -> dict[str, Any]:
        """Raises Failed."""
        if name not in self.kept:
            known = ", ".join(sorted(self.kept)) or "none"
            raise command_error(
                ExitCode.BAD_ARGUMENTS, f"there is no context {name}; there are: {known}"
            )
        return self.kept[name]


def resolve_options(ctx: click.Context) -> Options:
    """The global options of a command line. Raises Failed for a context that is not kept.

    A context overrides variables, but not flags. The one in use applies only if neither a flag
    nor a variable names a cluster.
    """
    said = {name: ctx.get_parameter_source(name) for name in ctx.params}
    name = ctx.params["context"]
    contexts = Contexts.read()
    if not name and {said["endpoints"], said["discovery_srv"]} == {ParameterSource.DEFAULT}:
        name = contexts.in_use
    kept = contexts.find(name) if name else {}
    own = {each: kept[each] for each in kept if said[each] is not ParameterSource.COMMANDLINE}
    return Options(**{**ctx.params, **own})


context = GoGroup(
    "context",
    help="Keep clusters under names, for `vardctl --context NAME` or for all that follows.",
)


@context.command("save")
@click.argument("name")
@pass_session
def save(session: Session, name: str) -> None:
    """Keep the global options that say which cluster it is, and who asks, as NAME.

    A password is not kept, but asked for.
    """
    options = session.options
    kept = {each: getattr(options, each) for each in _CLUSTER}
    kept["endpoints"] = options.endpoints or ("" if options.discovery_srv else DEFAULT_ENDPOINTS)
    for each in _FILES:
        file = getattr(options, each)
        kept[each] = str(Path(file).absolute()) if file else ""
    kept["username"] = options.username.partition(":")[0]
    contexts = Contexts.read()
    contexts.kept[name] = kept
    contexts.write()


@context.command("use")
@click.argument("name", default="")
def use(name: str) -> None:
    """Ask the cluster NAME from now on where nothing else is said; without NAME, none."""
    contexts = Contexts.read()
    if name:
        contexts.find(name)
    contexts.in_use = name
    contexts.write()


@context.command("list")
def list_() -> None:
    """List them; a star is before the one in use."""
    contexts = Contexts.read()
    for name, kept in sorted(contexts.kept.items()):
        who = f"  as {kept['username']}" if kept["username"] else ""
        where = kept["discovery_srv"] or kept["endpoints"]
        echo(f"{'*' if name == contexts.in_use else ' '} {name}  {where}{who}")


@context.command("remove")
@click.argument("name")
def remove(name: str) -> None:
    """Forget NAME."""
    contexts = Contexts.read()
    contexts.find(name)
    del contexts.kept[name]
    contexts.in_use = "" if contexts.in_use == name else contexts.in_use
    contexts.write()
