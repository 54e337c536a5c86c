"""Formats a failing search path as readable text."""

from collections.abc import Sequence

from tests.simulated.verification.model.choices import Choice
from tests.simulated.verification.model.properties import Violation
from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.script import Script
from tests.simulated.verification.model.server import Event, Server
from tests.simulated.verification.model.world import StateSpace
from vard_http.raft import CONFIGURATION, AppendEntries, Entry, InstallSnapshot, decode_data
from vard_http.raft.messages import NOOP


def format_counterexample(
    scope: Scope, space: StateSpace, path: Sequence[Choice], violation: Violation
) -> str:
    """Lists each event and the server's state after it. The last event is the failing one."""
    script = Script(scope, space)
    lines = [f"{scope.name}: {scope.about}"]
    try:
        scope.prologue(script)
        lines += [f"    before  {describe_event(node, event)}" for node, event in script.steps]
        lines += [
            f"            {describe_server(script.space.server(script.world, n))}"
            for n in server_ids(script)
        ]
        for step, choice in enumerate(path, 1):
            lines.append(f"{step:>4}  {describe_event(choice.node, choice.event)}")
            script.replay(choice)
            lines.append(
                f"            {describe_server(script.space.server(script.world, choice.node))}"
            )
    except Violation:
        pass
    lines.append(f"      {violation}")
    return "\n".join(lines)


def server_ids(script: Script) -> range:
    return range(1, len(script.world.servers) + 1)


def describe_event(node: int, event: Event) -> str:
    """Returns a short description of an event."""
    text = {
        "deliver": f"{event.source} -> {node}: {describe_message(event.message)}",
        "timeout": f"{node} reaches its election timeout",
        "heartbeat": f"{node} sends heartbeats",
        "silence": f"{node} has received no reply for an election timeout",
        "transfer overdue": f"{node} aborts its leadership transfer",
        "ready": f"{node} runs its Ready cycle",
        "written": f"{node} ends its write",
        "crash": f"{node} crashes and restarts",
        "propose": f"a client gives {node} the entry {event.data.decode()!r}",
        "read": f"a client sends {node} read {event.number}",
        "change": f"an operator sends {node} {event.change}",
        "transfer": f"{node} starts a transfer to {event.source}",
        "snapshot": f"{node} takes a snapshot",
    }[event.kind]
    if event.late:
        text += ", after its leader's lease expired"
    if event.hold:
        text += "; its Ready cycle is delayed"
    if event.slow:
        text += "; its write stays in progress"
    if event.crash_at:
        text += f"; it crashes before write {event.crash_at} of this cycle and restarts"
    return text


def describe_message(message: object) -> str:
    if isinstance(message, AppendEntries):
        entries = " ".join(describe_entry(entry) for entry in message.entries)
        return (
            f"AppendEntries(term {message.term}, after {message.prev_log_index}"
            f" of term {message.prev_log_term}, [{entries}], commit {message.leader_commit},"
            f" round {message.read_round})"
        )
    if isinstance(message, InstallSnapshot):
        return (
            f"InstallSnapshot(term {message.term}, up to {message.meta.index}"
            f" of term {message.meta.term}, chunk {message.chunk})"
        )
    return str(message)


def describe_entry(entry: Entry) -> str:
    """Formats an entry as index.term:content."""
    if entry.kind == NOOP:
        content = "noop"
    elif entry.kind == CONFIGURATION:
        configuration = decode_data(entry.data).configuration
        content = f"voters{configuration.voters}"
        if configuration.learners:
            content += f"learners{configuration.learners}"
    else:
        content = entry.data.decode()
    return f"{entry.index}.{entry.term}:{content}"


def describe_server(server: Server) -> str:
    state = server.raft.state
    disk = server.disk
    log = state.log
    entries = " ".join(
        describe_entry(entry) for entry in log.slice(log.offset + 1, log.last_index + 1)
    )
    start = f"{log.offset}.{log.offset_term} | " if log.offset else ""
    text = (
        f"= {server.node}: {state.role.value}, term {state.current_term},"
        f" vote {state.voted_for or '-'}, leader {state.leader_id or '-'},"
        f" log [{start}{entries}], commit {state.commit_index}"
    )
    if (disk.hard_state.term, disk.last_index) != (state.current_term, log.last_index):
        text += f"; on disk term {disk.hard_state.term}, log up to {disk.last_index}"
    return text
