"""A user's random visit of the page, which is compared with a model of the store."""

import itertools
import random
import re
from collections import Counter
from types import MethodType

from playwright.sync_api import expect

from tests.e2e.ui.keys_view import KeysView, enter
from tests.e2e.ui.model import FAULTS, Entry, Fault
from tests.e2e.ui.steps import expect_user, press, records, sign_in
from tests.harness.samples.awkward import AWKWARD
from tests.harness.waiting import wait_until

NAMES = [name for name in AWKWARD if not name.startswith(b"_")]
LITERALS = (rb"C:\build\x64", rb"\x00\n", b"<b>&amp;", "größe".encode())

# Returns what the open dialog says once it has stopped working, or else the editor's message.
READ_CLAIM = """(api) => {
    const dialog = document.querySelector("dialog[open]");
    if (!dialog) return ["editor", document.querySelector(`#keys-v${api} .message`).textContent];
    const message = dialog.querySelector(".message")?.textContent ?? "";
    return ["dialog", dialog.querySelector("button:enabled") ? message : ""];
}"""
CLAIMS = {
    "done": "^(Saved|Deleted)",
    "incomplete": "is incomplete",
    "unknown": "is not known",
    "refused": "^Not (saved|deleted)|was refused|nothing was written",
}


class Visit:
    """A user's visit of the page. `model` has the keys that each API must hold below `top`."""

    def __init__(self, seed, cluster, page, other, directory):
        self.directory = directory
        self.rng = random.Random(seed)
        self.cluster, self.page, self.other = cluster, page, other
        self.faults = (None, None, *FAULTS, *["member fails"] * (len(cluster.servers) - 1))
        self.top = b"/ann/seed%d" % seed
        self.numbers = itertools.count()
        self.model = {2: {}, 3: {}}
        self.user = "ann"
        self.dialog = page.get_by_role("dialog")
        self.outcomes = Counter()
        for api in (2, 3):
            self.put(api, self.top + b"/marker", b"")
        self.sign_in("ann")

    def run(self, rounds, scenes):
        """Performs each action in each API in every round, and each scene in one, in any order."""
        writes = (self.create, self.save, self.save, self.delete, self.transfer, self.delete_all)
        others = (self.look_at_events, self.look_at_locks, self.change_user)
        others += tuple(MethodType(scene, self) for scene in scenes)
        steps = [*itertools.product(writes, (2, 3)), *((each, None) for each in others)]
        for _ in range(rounds):
            for action, api in self.rng.sample(steps, len(steps)):
                view = KeysView(self.page, api or self.rng.choice((2, 3)))
                print(action.__name__, f"in v{view.api} as {self.user}")
                action(view)
                self.look_at_keys(view)

    # The other client.

    def put(self, api, key, value):
        self.other.put(api, key, value)
        self.model[api][key] = Entry(value)

    def some_key(self, view):
        """Returns a key in one of the directories, of which there is at least one afterwards."""
        if not self.below(view, self.top + b"/d"):
            directory = self.new_directory()
            for name in self.rng.sample(NAMES, 3):
                self.put(view.api, b"%b/%b" % (directory, name), AWKWARD[name])
        return self.rng.choice(sorted(self.below(view, self.top + b"/d")))

    def below(self, view, prefix):
        return {key: entry for key, entry in self.model[view.api].items() if key.startswith(prefix)}

    def new_directory(self):
        return b"%b/d%d" % (self.top, next(self.numbers))

    # Writes.

    def type_value(self, form):
        """Types a value that no key has yet, and returns it."""
        is_literal = self.rng.random() < 0.5
        start = self.rng.choice(LITERALS if is_literal else list(AWKWARD.values()))
        value = b"%b%d" % (start, next(self.numbers))
        enter(form, "Value", value, is_literal=is_literal)
        return value

    def create(self, view):
        directory = self.some_key(view).rpartition(b"/")[0]
        is_literal = self.rng.random() < 0.5
        name = self.rng.choice(LITERALS if is_literal else NAMES)
        key = b"%b/%b%d" % (directory, name, next(self.numbers))
        view.open_directory(self.top.decode())
        view.press("New key")
        enter(self.dialog, "Key", key, is_literal=is_literal)
        entry = Entry(self.type_value(self.dialog), self.rng.random() < 0.3)
        self.dialog.get_by_label("TTL, seconds").fill("6000" if entry.has_ttl else "")
        if self.submit(view, "Create", {key: entry}, contested=key) == "done":
            view.expect_open(key)

    def save(self, view):
        key = self.some_key(view)
        value, has_ttl = self.model[view.api][key]
        view.open(key)
        view.press("Edit")
        changes = self.rng.choice(("value", "value", "ttl", "value and ttl"))
        if "value" in changes:
            if "is not plain text" in view.message.inner_text():
                view.field.fill(r"\x00")
                view.root.get_by_label("xNN is a byte").uncheck()
            value = self.type_value(view.root)
        if "ttl" in changes:
            has_ttl = not has_ttl
            view.root.get_by_label("TTL, seconds").fill("6000" if has_ttl else "0")
        self.submit(view, "Save", {key: Entry(value, has_ttl)}, contested=key)

    def delete(self, view):
        key = self.some_key(view)
        view.open(key)
        view.press("Delete")
        self.submit(view, "Delete", {key: None}, contested=key)

    def transfer(self, view):
        key = self.some_key(view)
        is_directory = self.rng.random() < 0.6
        source = key.rpartition(b"/")[0]
        destination = self.new_directory()
        button = self.rng.choice(("Copy", "Rename", "Rename"))

        def wanted():
            old = self.below(view, source + b"/")
            old = {each: entry for each, entry in old.items() if is_directory or each == key}
            new = {destination + each.removeprefix(source): entry for each, entry in old.items()}
            return new | dict.fromkeys(old if button == "Rename" else ())

        if is_directory:
            view.open_directory(source.decode())
        else:
            view.open(key)
        view.press("Copy or rename")
        name = destination + (b"" if is_directory else key.removeprefix(source))
        enter(self.dialog, "New name", name)
        outcome = self.submit(view, button, wanted(), contested=key, position=1)
        if outcome == "incomplete":
            outcome = self.submit(view, button, wanted(), faults=[None])
            assert outcome == "done"
        if outcome == "done":
            view.expect_open(name + b"/" * (is_directory and view.api == 3))

    def delete_all(self, view):
        directory = self.some_key(view).rpartition(b"/")[0]
        old = self.below(view, directory + b"/")
        view.open_directory(directory.decode())
        view.press("Delete directory" if view.api == 2 else "Delete folder")
        self.submit(view, "Delete", dict.fromkeys(old))
        if view.message.inner_text().endswith("Undo"):
            self.put(view.api, self.top + b"/marker", b"not undone")
            view.press("Undo")
            if self.submit(view, "Restore everything", old, position=1) == "done":
                expect(view.message).not_to_contain_text("Undo")

    def submit(self, view, button, wanted, *, contested=None, position=0, faults=None):
        """Presses a button under a random fault, checks the outcome, and returns it.

        `wanted` has the changes, with None for a deletion. A rival may write to `contested`.
        """
        kind = self.rng.choice(faults or self.faults)
        rival = b"rival %d" % next(self.numbers)
        victim = self.rng.choice(self.cluster.servers)
        position = self.rng.randint(0, position)
        if kind == "member fails":
            fault = Fault("rival", position, victim.kill)
        elif kind == "rival":
            fault = Fault(
                contested and kind, position, lambda: self.put(view.api, contested, rival)
            )
        else:
            fault = Fault(kind, position)
        with fault.on(self.page):
            form = view.root if button == "Save" else self.dialog
            form.get_by_role("button", name=re.compile(f"^{button}")).click()
            outcome = wait_until(lambda: self.read_outcome(view, button), "an outcome")
        print(" ", button, wanted, kind, fault.has_struck, outcome)
        if not victim.alive:
            victim.start()
            expect(self.page.locator("#notice-home")).to_have_count(0)
        self.check_store(view, wanted, outcome, protected=Entry(rival))
        if not fault.has_struck:
            assert outcome != "refused"
        if button == "Save":
            self.check_draft(view, contested, wanted[contested])
        return outcome

    def read_outcome(self, view, button):
        place, text = self.page.evaluate(READ_CLAIM, view.api)
        if place == "editor" and button not in ("Save", "Delete"):
            return "done"  # The dialog has closed.
        outcome = next((name for name, claim in CLAIMS.items() if re.search(claim, text)), None)
        assert outcome or not text or place == "editor", text
        return outcome

    def check_store(self, view, wanted, outcome, protected):
        before = self.model[view.api]
        after = self.model[view.api] = self.other.read(view.api, self.top)
        self.outcomes[outcome] += 1
        for key in {*before, *after, *wanted}:
            old, new = before.get(key), wanted.get(key, before.get(key))
            allowed = {"done": [new], "refused": [old]}.get(outcome, [old, new])
            assert after.get(key) in allowed, (key, outcome)
            assert old != protected or after.get(key) == old, f"{key} has lost the rival's value"
        # A rename that stops halfway loses no value.
        if outcome != "done" and any(wanted.values()):
            removed = [before[key] for key in wanted if key in before and key not in after]
            assert all(entry in after.values() for entry in removed)

    def check_draft(self, view, key, entry):
        """Checks that the page knows its own write, however late, and otherwise keeps the edit."""
        if self.model[view.api][key] == entry:
            expect(view.message).to_have_text(re.compile("^Saved"))
            expect(view.root.locator(".conflict")).to_be_hidden()
        else:
            expect(view.field).to_be_editable()
            view.press("Cancel")

    # What the page shows.

    def look_at_keys(self, view):
        if self.dialog.count():
            press(self.dialog, "Cancel")
        view.open_directory(self.top.decode())
        counts = Counter(key.split(b"/")[3].decode() for key in self.below(view, self.top + b"/d"))
        rows = view.root.locator(".directory tbody tr").filter(
            has_text=re.compile(r"/[1-9]\d* key")
        )
        expect(rows).to_have_text(
            [re.compile(f"^{name}/{n} key") for name, n in sorted(counts.items())]
        )
        expect_user(self.page, self.user)
        assert self.user == "root" or "private" not in self.page.content()

    def look_at_events(self, _):
        """Writes while Events is not shown. It must list all that the user may read."""
        marker = b"marker %d." % next(self.numbers)
        for api in (2, 3):
            self.other.put(api, b"/bob/private", marker)
            self.put(api, self.top + b"/marker", marker)
        self.page.click("#tab-events")
        rows = self.page.locator(".events tbody tr").filter(has_text=marker.decode())
        expect(rows.filter(has_text="/ann/")).to_have_count(2)
        expect(rows).to_have_count(4 if self.user == "root" else 2)
        expect(self.page.get_by_text("Nothing has happened")).to_be_hidden()

    def look_at_locks(self, _):
        names = self.rng.sample(["/ann/lock", "/bob/private"], self.rng.randint(1, 2))
        leases = [self.other.v3.grant(600) for _ in names]
        for name, lease in zip(names, leases, strict=True):
            self.other.v3.put(f"{name}/{lease:x}", "", lease=lease)
        self.page.click("#tab-locks")
        visible = sorted(name for name in names if self.user == "root" or "ann" in name)
        expect(records(self.page, "Locks").get_by_role("link")).to_have_text(visible)
        expect(self.page.get_by_text("No lock")).to_be_visible(visible=not visible)
        for lease in leases:
            self.other.v3.revoke(lease)

    # Users.

    def sign_in(self, user):
        sign_in(self.page, user)
        self.await_events(user)

    def await_events(self, user):
        self.user = user
        expect_user(self.page, user)
        self.page.click("#tab-events")
        expect(self.page.get_by_text(re.compile(r"^\d+ events?$"))).to_be_visible()

    def change_user(self, view):
        self.page.click("#sign-in")
        self.dialog.get_by_label("Password").fill("mistyped")
        press(self.dialog, "Sign in")
        expect(self.dialog.get_by_role("alert")).to_have_text("Wrong name or password")
        press(self.dialog, "Cancel")
        self.look_at_events(view)
        if self.user == "root":
            self.sign_in("ann")
            return
        shared = self.top.replace(b"/ann", b"/shared")
        self.other.put(view.api, shared + b"/key", b"old")
        view.open(shared + b"/key")
        view.press("Edit")
        value = self.type_value(view.root)
        view.press("Save")
        self.dialog.get_by_label("Password").fill("root")
        with self.page.expect_event("load"):
            press(self.dialog, "Sign in")
        expect(self.page.locator("#notices")).to_contain_text("key: done.")
        assert self.other.read(view.api, shared) == {shared + b"/key": Entry(value)}
        self.await_events("root")
        expect(self.page.locator(".events")).not_to_contain_text("marker")
