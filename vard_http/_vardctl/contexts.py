"""`vardctl context`, which saves connection options under a name."""

import json  # orjson rejects the surrogates in file names that are not UTF-8
import os
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_word
from vard_http._vardctl.api import api_flags, flagged_api
from vard_http._vardctl.goflags import GoGroup
from vard_http._vardctl.output.console import ExitCode, command_error, echo, echo_error
from vard_http._vardctl.session import DEFAULT_ENDPOINTS, Options, Session, pass_session

_FILE_OPTIONS: Final = ("cert_file", "key_file", "ca_file")
_CLUSTER_OPTIONS: Final = ("endpoints", "discovery_srv", "discovery_srv_name", "insecure_discovery")

_CHOOSING_OPTIONS: Final = ("context", "discovery_srv", "endpoints")
"""A flag or variable for any of these makes a command ignore the default context."""

_SPARSE_OPTIONS: Final = ("api", "insecure_skip_tls_verify")
"""These are saved only if they are set, so that VARDCTL_API applies to a context without an API."""


@dataclass
class Contexts:
    """Holds the user's contexts.json. The field names are the keys in that file.

    `kept` maps each context's name to its options, and `in_use` names the default context, if any.
    """

    kept: dict[str, dict[str, Any]] = field(default_factory=dict)
    in_use: str = ""

    @staticmethod
    def path() -> Path:
        """Returns the location of the file in the user's configuration directory."""
        return Path(click.get_app_dir("vardctl"), "contexts.json")

    @classmethod
    def read(cls) -> Contexts:
        """Reads the file, which may be missing. Raises CommandError if it is invalid."""
        try:
            # Given bytes, json detects a byte order mark and UTF-16.
            contexts = cls(**json.loads(cls.path().read_bytes() or b"{}"))
            contexts._validate()
        except FileNotFoundError:
            return cls()
        except (OSError, ValueError, TypeError) as error:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{cls.path()}: {error}") from error
        return contexts

    def _validate(self) -> None:
        """Raises ValueError for what an edit by hand may have broken."""
        if not isinstance(self.kept, dict) or not isinstance(self.in_use, str):
            raise ValueError("kept must be an object, and in_use a string")
        types = {option.name: type(option.default) for option in fields(Options)}
        for name, saved in self.kept.items():
            if not isinstance(saved, dict):
                raise ValueError(f"the context {name} must be an object")
            for option, value in saved.items():
                if option not in types:
                    raise ValueError(f"the context {name} has the unknown option {option}")
                expected = types[option]
                if not isinstance(value, int | float if expected is float else expected):
                    raise ValueError(
                        f"{option} of the context {name} must be a {expected.__name__}"
                    )

    def write(self) -> None:
        """Replaces the file at once, and creates its directory if necessary. Raises OSError."""
        from vard_http._util.files import atomic_write  # Every command reads, but few write.

        path = self.path().resolve()  # It may be a link into the user's repository of settings.
        path.parent.mkdir(parents=True, exist_ok=True)
        with atomic_write(path) as file:
            file.write(json.dumps(vars(self), indent=2).encode() + b"\n")

    def find(self, name: str) -> dict[str, Any]:
        """Returns the options of a context. Raises CommandError if there is no such context."""
        if name not in self.kept:
            known = ", ".join(sorted(self.kept)) or "none"
            reason = one_line(f"unknown context {name}; known contexts: {known}")
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        return self.kept[name]


def resolve_options(ctx: click.Context) -> Options:
    """Merges the global options with the selected context. Raises CommandError if it is unknown.

    A context overrides environment variables, but not flags. The default context applies only if
    neither a flag nor a variable names a cluster.
    """
    sources = {option: ctx.get_parameter_source(option) for option in ctx.params}
    name = ctx.params["context"]
    contexts = Contexts.read()
    if not name and {sources["endpoints"], sources["discovery_srv"]} == {ParameterSource.DEFAULT}:
        name = contexts.in_use
    # A variable that was set for another cluster must not turn off the verification of this one.
    saved = {"insecure_skip_tls_verify": False, **contexts.find(name)} if name else {}
    overrides = {
        option: value
        for option, value in saved.items()
        if sources[option] is not ParameterSource.COMMANDLINE
    }
    if _names_endpoints_first(sources, has_context=bool(name)):
        overrides["discovery_srv"] = ""
    if api := flagged_api(ctx):
        overrides["api"] = api
    if ctx.params["json"]:
        overrides["output"] = "json"
    return Options(**{**ctx.params, **overrides})


def _names_endpoints_first(
    sources: Mapping[str, ParameterSource | None], *, has_context: bool
) -> bool:
    """Returns whether the endpoints come from a source that wins over that of the SRV domain."""
    if sources["discovery_srv"] is ParameterSource.COMMANDLINE:
        return False
    if sources["endpoints"] is ParameterSource.COMMANDLINE:
        return True
    has_own_variable = any(map(os.environ.get, ("VARDCTL_ENDPOINTS", "VARD_CLUSTER")))
    return has_own_variable and not (has_context or os.environ.get("VARDCTL_DISCOVERY_SRV"))


def _warn_of_variables(in_use: str) -> None:
    """Names the variables that win over the default context `in_use`.

    It leaves out their values, because a URL may contain a password.
    """
    if not in_use:
        return
    for option in click.get_current_context().find_root().command.params:
        if option.name in _CHOOSING_OPTIONS and option.envvar:
            variables = [option.envvar] if isinstance(option.envvar, str) else option.envvar
            for variable in filter(os.environ.get, variables):
                echo_error(
                    f"Warning: {variable} is set, and wins over the default context"
                    f" {one_line(in_use)}: run `unset {variable}`, or give"
                    f" --context {shell_word(in_use)}"
                )


context = GoGroup(
    "context",
    help="Save connection settings under a name, for --context NAME or as the default.",
)


@context.command("save")
@click.argument("name")
@api_flags
@pass_session
def save(session: Session, name: str) -> None:
    """Save the cluster, TLS and user options, and the choice of --v2 or --v3, as NAME.

    The password is not saved; commands prompt for it.
    """
    if not name:
        raise command_error(ExitCode.BAD_ARGUMENTS, "NAME is empty")
    options = session.options
    if "@" in options.endpoints:  # The message must not repeat the password.
        reason = "an endpoint cannot have a user or password; remove them, and give --user NAME"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    saved = {option: getattr(options, option) for option in _CLUSTER_OPTIONS}
    if not options.endpoints and not options.discovery_srv:
        saved["endpoints"] = options.default_endpoints
    for option in _FILE_OPTIONS:
        # The context may be used from another working directory.
        file = getattr(options, option)
        saved[option] = str(Path(file).absolute()) if file else ""
    for option in _SPARSE_OPTIONS:
        if value := getattr(options, option):
            saved[option] = value
    saved["username"] = options.username.partition(":")[0]
    contexts = Contexts.read()
    contexts.kept[name] = saved
    contexts.write()


@context.command("use")
@click.argument("name", required=False)
def use(name: str | None) -> None:
    """Make NAME the default context. Without NAME, clear the default."""
    contexts = Contexts.read()
    if name is not None:
        contexts.find(name)
    contexts.in_use = name or ""
    contexts.write()
    _warn_of_variables(contexts.in_use)


@context.command("list")
def list_contexts() -> None:
    """List the contexts. A star marks the default."""
    contexts = Contexts.read()
    records = [
        {
            "name": name,
            "endpoints": saved.get("discovery_srv") or saved.get("endpoints", DEFAULT_ENDPOINTS),
            "user": saved.get("username") or None,
            "api": f"v{saved['api']}" if saved.get("api") else None,
            "is_default": name == contexts.in_use,
        }
        for name, saved in sorted(contexts.kept.items())
    ]
    if is_only_json():
        write_json({"contexts": records})
    else:
        for record in records:
            marker = "*" if record["is_default"] else " "
            user = f"  as {record['user']}" if record["user"] else ""
            api = f"  {record['api']}" if record["api"] else ""
            echo(one_line(f"{marker} {record['name']}  {record['endpoints']}{user}{api}"))
    _warn_of_variables(contexts.in_use)


@context.command("remove")
@click.argument("name")
def remove(name: str) -> None:
    """Remove the context NAME."""
    contexts = Contexts.read()
    contexts.find(name)
    del contexts.kept[name]
    if contexts.in_use == name:
        contexts.in_use = ""
    contexts.write()
