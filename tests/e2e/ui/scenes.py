"""The longer sequences of the page's random test. Each checks one kind of promise.

A scene takes a `Visit` and the Keys view of the API in which it plays, and keeps the model current.
"""

import contextlib
import re

from playwright.sync_api import expect

from tests.e2e.ui.keys_view import enter
from tests.e2e.ui.model import Entry, writes_held
from tests.e2e.ui.steps import expect_user, press, records, start_import, tile, write_dump
from tests.harness.waiting import wait_until

LONG_ACTIONS = ("undo", "Copy", "Rename", "import")
INTERRUPTIONS = ("Stop", "Escape", "reload")

_MANY = 14
_CONCURRENT_WRITES = 8

_TYPED = (r"D:\out\x86\app.exe", r"\x41", r"größe\xff")

_COSTLY_REQUEST = re.compile(r"/ui/v3/lease/|recursive=true")


# A long action shows itself, and is not cut in silence.


def interrupt(visit, view, action=None, how=None):
    """Interrupts an action on many keys, which must count them, say what remains, and continue."""
    action = action or visit.rng.choice(LONG_ACTIONS)
    how = how or visit.rng.choice(INTERRUPTIONS)
    page, dialog = visit.page, visit.dialog
    target = visit.new_directory()
    wanted = {b"%b/k%02d" % (target, number): Entry(b"%d" % number) for number in range(_MANY)}
    begin, button = _prepare(visit, view, action, target, wanted)
    passed = visit.rng.randint(1, 4)
    with writes_held(page, passed) as held:
        press(dialog, button)
        progress = dialog.locator(".progress")
        expect(progress).to_have_text(re.compile(rf"^{passed} of \d+ keys (?!checked|read)"))
        wait_until(lambda: progress.is_visible() and len(held) == _CONCURRENT_WRITES)
        if how == "reload":
            _reload_after_question(page)
        elif how == "Stop":
            press(dialog, "Stop")
        else:
            page.keyboard.press("Escape")
        for route in held:
            (route.abort if how == "reload" else route.continue_)()
    notice = page.locator("#notices .notice").filter(has_text="is incomplete")
    expect(notice).to_contain_text(target.decode())
    if how == "reload":
        expect(notice).to_contain_text(f"at least {passed} of")
    else:
        missing = _MANY - len(visit.other.read(view.api, target))
        expect(dialog.get_by_role("alert")).to_contain_text(f", {missing} remain")
        press(dialog, "Cancel")
    if action == "undo":
        press(notice, "Continue")
    else:
        begin(is_repeated=True)
    view.submit(button)
    if action in ("Copy", "Rename"):
        view.expect_open(target + b"/" * (view.api == 3))
    expect(notice).to_have_count(0)
    visit.model[view.api] = visit.other.read(view.api, visit.top)
    assert visit.below(view, target + b"/") == wanted


def _prepare(visit, view, action, target, wanted):
    """Opens the dialog that writes `wanted`. Returns a function that does so, and its button."""
    source = target if action == "undo" else visit.new_directory()
    if action != "import":
        for key, (value, _) in wanted.items():
            visit.put(view.api, source + key.removeprefix(target), value)

    def undo():
        view.open_directory(source.decode())
        view.press("Delete directory" if view.api == 2 else "Delete folder")
        view.submit("Delete")
        view.press("Undo")

    def load(is_repeated=False):
        view.open_directory(visit.top.decode())
        _import(visit, target, {key: entry.value for key, entry in wanted.items()})

    def transfer(is_repeated=False):
        view.open_directory(source.decode())
        view.press("Copy or rename")
        enter(visit.dialog, "New name", target)
        if is_repeated:
            press(visit.dialog, action)
            visit.dialog.get_by_label("Add to what exists there").check()

    special = {"undo": (undo, "Restore everything"), "import": (load, "Import everything")}
    begin, button = special.get(action, (transfer, action))
    begin()
    return begin, button


def _import(visit, directory, values):
    nodes = [{"key": key.decode(), "value": value.decode()} for key, value in values.items()]
    path = write_dump(visit.directory / "dump.json", key=directory.decode(), nodes=nodes)
    return start_import(visit.page, path)


def _reload_after_question(page):
    questions = []

    def accept(question):
        questions.append(question.type)
        question.accept()

    page.once("dialog", accept)
    page.reload()
    assert questions == ["beforeunload"]


# What was deleted or typed can be found.


def find_again(visit, view):
    """Finds a text as it was typed, and restores a deleted directory by its name."""
    text = (
        f"{visit.rng.choice(_TYPED)}{visit.top.decode().replace('/', '-')}-{next(visit.numbers)}."
    )
    directory = visit.new_directory()
    visit.put(view.api, directory + b"/value", text.encode())
    visit.put(view.api, b"%b/%b" % (directory, text.encode()), b"named")
    view.open(visit.top + b"/marker")
    search = view.root.get_by_label("Search keys")
    view.root.get_by_label("include values").check()
    search.fill(text)
    expect(view.root.get_by_text("2 found", exact=True)).to_be_visible()
    view.root.get_by_label("include values").uncheck()
    search.fill(f"{directory.decode()}/{text}")
    search.press("Enter")
    expect(view.field).to_have_value("named")

    then = visit.other.revision(view.api)
    visit.other.delete_all(view.api, directory)
    view.press("All keys")
    for name in ("Import", "Export", "Point in time"):
        expect(view.root.get_by_role("button", name=name)).to_be_visible()
    search.fill(directory.decode() + visit.rng.choice(("", "/")))
    search.press("Enter")
    expect(view.message).to_have_text("There is no such key.")
    view.press("Point in time")
    now = visit.page.evaluate("new Date().toLocaleTimeString('en-GB')")
    for moment in (now, "0.1s", "1s ago"):
        _show_moment(visit, moment)
        expect(visit.dialog).to_contain_text(re.compile("changed since|Nothing can be restored"))
    _show_moment(visit, str(then))
    view.submit("Restore everything")
    expect(view.root.locator(".directory").get_by_role("link", name="value")).to_be_visible()
    expect(view.root.locator(".directory tbody tr")).to_have_count(2)
    assert visit.other.read(view.api, visit.top) == visit.model[view.api]


def _show_moment(visit, text):
    visit.dialog.get_by_label("Time, index or revision").fill(text)
    press(visit.dialog, "Show")


# "Nothing" is true.


def look_for_nothing(visit, view):
    """Checks that previews and filters show each difference, and only what was asked for."""
    page = visit.page
    directory = visit.new_directory()
    start = "x" * visit.rng.randint(160, 3000)
    old, new = visit.rng.choice(((start + "a", start + "b"), ("a b", "a\nb"), ("a", "a ")))
    visit.put(view.api, directory + b"/long", old.encode())
    view.open_directory(directory.decode())
    lines = _import(visit, directory, {directory + b"/long": new.encode()}).locator("pre span")
    expect(lines).to_have_count(2)
    assert len({line[1:].strip() for line in lines.all_text_contents()}) == 2
    view.submit("Cancel")

    if view.api == 2:
        then = visit.other.revision(2)
        visit.other.make_directory(directory + b"/empty")
        view.press("Point in time")
        _show_moment(visit, str(then))
        expect(visit.dialog).to_contain_text(f"{directory.decode()}/empty/ has been added")
        expect(visit.dialog).not_to_contain_text("Nothing has changed")
        view.submit("Cancel")
        visit.other.delete_all(2, directory + b"/empty")

    page.click("#tab-events")
    expect(page.get_by_text("omits hidden v2 keys")).to_be_visible()
    page.get_by_label("Below this key").fill(directory.decode())
    visit.put(view.api, directory + b"x/key", b"beside")
    visit.put(view.api, directory + b"/last", b"inside")
    expect(page.locator(".events")).to_contain_text("inside")
    expect(page.locator(".events")).not_to_contain_text("beside")
    page.get_by_label("Below this key").fill("/")


# The cause is the real one.


def restore_after_own_save(visit, view):
    """Restores an old value that was chosen before the user's own save."""
    key = visit.new_directory() + b"/key"
    values = [b"first", b"second"]
    for value in values:
        visit.put(view.api, key, value)
    view.open(key)
    history = view.root.get_by_role("list", name="History").get_by_role("listitem")
    expect(history).to_have_count(2)
    history.last.click()
    restore = view.root.get_by_role("button", name="Restore this value")
    for _ in range(2):  # The second save has to enable the button.
        expect(restore).to_be_visible()
        view.append("!")
        expect(history.first).to_contain_text("!")
        restore.click()
        expect(history.first).to_contain_text(re.compile("first$"))
        expect(view.message).to_contain_text("Saved")
        expect(restore).to_be_disabled()
    visit.model[view.api][key] = Entry(b"first")
    assert visit.other.read(view.api, visit.top) == visit.model[view.api]


def lose_the_quorum(visit):
    """Kills all members but the page's. The page must say so, and keep its user."""
    page = visit.page
    others = [each for each in visit.cluster.servers if f":{each.port}/" not in page.url]
    for server in others:
        server.kill()
    expect(page.locator("#state")).to_have_text("no leader")
    page.click("#tab-locks")
    page.reload()
    expect_user(page, visit.user)
    expect(page.locator("#view-locks .problem")).to_contain_text("it has no quorum")
    page.click("#sign-in")
    visit.dialog.get_by_label("Password").fill("root")
    press(visit.dialog, "Sign in")
    expect(visit.dialog.get_by_role("alert")).to_contain_text("it has no quorum")
    press(visit.dialog, "Cancel")
    page.click("#tab-cluster")
    expect(page.locator(".members .state", has_text="no response")).to_have_count(len(others))
    for server in others:
        server.start()
    page.click("#tab-locks")
    expect(page.locator("#view-locks .problem")).to_be_hidden()
    expect_user(page, visit.user)


# Cost follows what is shown.


def measure(visit, view):
    """Opens Storage and Locks, which must agree with the model without a request for each item."""
    page = visit.page
    visit.some_key(view)
    lease = visit.other.v3.grant(600, lease=visit.rng.getrandbits(56) | 1 << 56)
    visit.other.v3.put(f"/ann/measured/{lease:x}", "", lease=lease)
    page.click("#tab-cluster")
    with _requests(page) as urls:
        top = visit.top.decode()
        link = f"storage/v2{top}" if view.api == 2 else "storage/" + f"{top}/".replace("/", "%2F")
        page.evaluate("(link) => { location.hash = link; }", link)
        expect(tile(page, "Keys")).to_have_text(str(len(visit.model[view.api])))
        page.click("#tab-locks")
        page.get_by_label("Find a lock or lease").fill(f"{lease:016x}")
        expect(records(page, "Locks")).to_have_text([re.compile("measuredholds.*min.*of 10 min")])
        page.get_by_label("Find a lock or lease").fill("")
        page.click("#tab-storage")
        expect(page.locator(".crumbs")).to_have_text(f"All v{view.api} keys")
    assert [url for url in urls if _COSTLY_REQUEST.search(url)] == []
    visit.other.v3.revoke(lease)


@contextlib.contextmanager
def _requests(page):
    urls = []

    def note(request):
        urls.append(request.url)

    page.on("request", note)
    yield urls
    page.remove_listener("request", note)


ALL = (interrupt, find_again, look_for_nothing, restore_after_own_save, measure)
