"""Ports vard's key-value state machine (uwplse/verdi, theories/Systems/VarD.v)."""

Input = (
    tuple[str, str]  # GET key, DEL key
    | tuple[str, str, str]  # PUT key value
    | tuple[str, str, str | None]  # CAD key expected
    | tuple[str, str, str | None, str | None]  # CAS key expected new
)
Output = tuple[str, str | None, str | None]
"""An output is the key with its new and old value, or None if absent (VarD.v `Response`)."""

Data = tuple[tuple[str, str], ...]
"""The state is a sorted tuple of (key, value) pairs."""


def handler(input: Input, data: Data) -> tuple[Output, Data]:
    """Applies one command and returns its output and the new state (VarD.v `VarDHandler`)."""
    values = dict(data)
    key = input[1]
    before = values.get(key)
    match input:
        case ("GET", _):
            after = before
        case ("PUT", _, value):
            after = value
        case ("DEL", _):
            after = None
        case ("CAS", _, expected, new):
            after = new if before == expected else before
        case ("CAD", _, expected):
            after = None if before == expected else before
        case _:
            raise ValueError(f"no command: {input}")
    if after is None:
        values.pop(key, None)
    else:
        values[key] = after
    return (key, after, before), tuple(sorted(values.items()))
