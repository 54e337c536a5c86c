"""This module reads a YAML configuration file (v2 contract 16.1).

The keys are flag names, and TLS settings may also be in two sections. Each value is converted to
the string that the flag would have, so that a file and the equivalent flags give the same Config.
"""

from collections.abc import Iterator

from vard_http.config.setting import DURATION, TEXT, RawValue, Setting, verification_error
from vard_http.config.table import FILE_SETTINGS, hint

_TLS_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
"""Maps each section to the prefix of the corresponding flags."""

_TLS_SECTION_KEYS = ("cert-file", "key-file", "client-cert-auth", "trusted-ca-file", "auto-tls")

_TYPE_NAMES = {str: "a string", int: "a number", bool: "true or false", list: "a list of strings"}


def read_config_file(file: RawValue) -> tuple[dict[str, RawValue], list[str]]:
    """Returns the file's values by setting name, and a warning for each unknown key.

    `file` holds the path and the flag or variable that gave it. Raises ConfigError.
    """
    import yaml  # Imported late, so that a server without a file starts sooner.

    path = file.text
    try:
        with open(path, encoding="utf-8") as stream:
            return _read_document(yaml.safe_load(stream), path)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise verification_error(f"open {path}: {reason} ({file.source} names the file)") from None
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        # ValueError is raised for invalid UTF-8, and for numbers with thousands of digits.
        reason = " ".join(str(error).split())
        raise verification_error(f"{path}: error converting YAML: {reason}") from None


def _read_document(document: object, path: str) -> tuple[dict[str, RawValue], list[str]]:
    values: dict[str, RawValue | None] = {}
    warnings: list[str] = []
    for key, value in _entries(document, path):
        location = f"{path}: {key}"
        if key in _TLS_SECTIONS:
            values.update(_read_tls_section(key, value, location))
        elif key in FILE_SETTINGS:
            values[key] = _to_raw_value(FILE_SETTINGS[key], value, location)
        else:
            warnings.append(f"{path}: unknown key {key} is ignored{hint(key, FILE_SETTINGS)}")
    return {name: raw for name, raw in values.items() if raw is not None}, warnings


def _read_tls_section(
    section: str, mapping: object, location: str
) -> Iterator[tuple[str, RawValue | None]]:
    for key, value in _entries(mapping, location):
        if key in _TLS_SECTION_KEYS:
            setting = FILE_SETTINGS[_TLS_SECTIONS[section] + key]
            yield setting.name, _to_raw_value(setting, value, f"{location}.{key}")
        elif value not in (None, ""):
            # This is an error, because a server must not silently ignore a security setting.
            raise verification_error(
                f"{location}: unknown key {key} ({section} takes {', '.join(_TLS_SECTION_KEYS)};"
                " other TLS settings are top-level keys named like their flags)"
            )


def _entries(mapping: object, location: str) -> Iterator[tuple[str, object]]:
    """Yields the items of a YAML mapping with lower-case keys, since Go's decoder ignores case."""
    if mapping is not None and not isinstance(mapping, dict):
        raise verification_error(f"{location}: expected a mapping of keys to values")
    for key, value in (mapping or {}).items():
        yield str(key).lower(), value


def _to_raw_value(setting: Setting, value: object, location: str) -> RawValue | None:
    """Converts a YAML value to a flag value, or to None if it is unset. Raises ConfigError."""
    accepted_types = setting.kind.yaml_types
    # An empty string is a value for a free-text setting. For URL lists and the like it is unset.
    if value is None or (value == "" and setting.kind is not TEXT and str in accepted_types):
        return None
    items = value if isinstance(value, list) else []
    if type(value) not in accepted_types or not all(isinstance(item, str) for item in items):
        expected = " or ".join(_TYPE_NAMES[accepted] for accepted in accepted_types)
        advice = "; quote it to make it a string" if str in accepted_types else ""
        raise verification_error(
            f"{location}: expected {expected}, not {type(value).__name__}{advice}"
            f" ({setting.allowed_description})"
        )
    if isinstance(value, list):
        return RawValue(",".join(value), location)
    if isinstance(value, bool):
        return RawValue("true" if value else "false", location)
    # Go decodes a bare number as a duration in nanoseconds.
    unit = "ns" if setting.kind is DURATION and isinstance(value, int) else ""
    return RawValue(f"{value}{unit}", location)
