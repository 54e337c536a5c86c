"""Maps the old names of flags, and feature gates, to the settings that they set.

etcd 3.6 renamed its experimental flags or replaced them with feature gates. All spellings are
accepted here, and several for one setting only if they agree.
"""

from collections.abc import Mapping

from vard_http._config.setting import RawValue, parse_value, verification_error
from vard_http._config.table import ETCD_SETTINGS, FEATURE_GATES, hint
from vard_http._gocompat.govalues import parse_bool, quote


def resolve_synonyms(raw_values: Mapping[str, RawValue]) -> dict[str, RawValue]:
    """Returns the values by the current names of their settings. Raises ConfigError."""
    resolved = dict(raw_values)
    for name, setting in ETCD_SETTINGS.items():
        if old := resolved.pop(setting.old_name, None):
            new = resolved.setdefault(name, old)
            if parse_value(setting, old) != parse_value(setting, new):
                raise verification_error(
                    f"cannot set --{setting.old_name} and --{name} at the same time, please use"
                    f" --{name} only ({_describe(old, new)})"
                )
    for gate, raw in _read_gates(resolved.get("feature-gates")).items():
        setting = FEATURE_GATES[gate]
        flag = resolved.setdefault(setting.name, raw)
        if parse_value(setting, flag) != parse_value(setting, raw):
            gate_flag = f"--feature-gates={gate}={raw.text}"
            raise verification_error(
                f"cannot specify both flags: --{setting.name}={flag.text} and {gate_flag} at the"
                f" same time, please just use {gate_flag} ({_describe(flag, raw)})"
            )
    return resolved


def _describe(*values: RawValue) -> str:
    return "; ".join(f"{raw.source} is {quote(raw.text)}" for raw in values)


def _read_gates(raw: RawValue | None) -> dict[str, RawValue]:
    if raw is None:
        return {}
    try:
        gates = _parse_gates(raw.text)
    except ValueError as error:
        message = f"invalid value {quote(raw.text)} for {raw.source}: {error}"
        raise verification_error(message) from None
    return {gate: RawValue(text, f"{gate} in {raw.source}") for gate, text in gates.items()}


def _parse_gates(text: str) -> dict[str, str]:
    """Splits `Name=bool,...` into the value of each gate. Raises ValueError with etcd's message."""
    gates = {}
    for pair in filter(None, text.split(",")):
        gate, equals, value = (part.strip() for part in pair.partition("="))
        if not equals:
            raise ValueError(f"missing bool value for {gate}")
        try:
            parse_bool(value)
        except ValueError:
            raise ValueError(f"invalid value of {gate}={value}, expected true or false") from None
        if gate not in FEATURE_GATES:
            raise ValueError(f"unrecognized feature gate: {gate}{hint(gate, FEATURE_GATES)}")
        gates[gate] = value
    return gates
