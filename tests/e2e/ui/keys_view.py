"""Performs a user's actions on keys and values of any bytes."""

import base64
import json
import os
import re
from urllib.parse import quote

from playwright.sync_api import expect


def escaped(raw):
    return "".join(f"\\x{byte:02x}" for byte in raw)


def typed(raw):
    """Returns what a user can type for any bytes."""
    return re.sub(rb"[^/a-z]+", lambda match: escaped(match[0]).encode(), raw).decode()


def enter(form, label, raw, *, is_literal=False):
    """Types `raw` into a field, with escapes turned on unless it `is_literal`."""
    text = raw.decode() if is_literal else typed(raw)
    form.get_by_label(label, exact=True).fill(text)
    if not is_literal and "\\x" in text:
        form.get_by_label("xNN is a byte" if label == "Value" else "in the name is a byte").check()


class KeysView:
    """Performs a user's actions in the Keys view of one API."""

    def __init__(self, page, api):
        self.page = page
        self.api = api
        self.root = page.locator(f"#keys-v{api}")
        self.dialog = page.get_by_role("dialog")
        self.field = self.root.get_by_label("Value", exact=True)
        self.message = self.root.locator(".card > .message")
        self.title = self.root.locator("h2.path")

    def press(self, name):
        self.root.get_by_role("button", name=name, exact=True).click()

    def submit(self, name):
        self.dialog.get_by_role("button", name=name).click()
        expect(self.dialog).to_have_count(0)

    def expect_open(self, key):
        """Waits until the title spells `key`, without any character that is invisible."""
        forms = [
            f"(?:{re.escape(character)}|{re.escape(escaped(os.fsencode(character)))})"
            if character.isprintable()
            else re.escape(escaped(os.fsencode(character)))
            for character in os.fsdecode(key)
        ]
        expect(self.title).to_have_text(re.compile(f"^{''.join(forms)}$"))

    def open(self, key):
        link = f"keys{quote(key)}" if self.api == 2 else f"v3/{quote(typed(key), safe='')}"
        self.page.evaluate("(link) => { location.hash = link; }", link)
        self.expect_open(key)

    def open_directory(self, key):
        link = f"keys{key}" if self.api == 2 else f"folder/{quote(key, safe='')}%2F"
        self.page.evaluate("(link) => { location.hash = link; }", link)
        expect(self.title).to_have_text(key if self.api == 2 else f"{key}/")

    def create(self, key, value):
        self.press("New key")
        enter(self.dialog, "Key", key)
        enter(self.dialog, "Value", value)
        self.submit("Create")
        self.expect_open(key)

    def append(self, text):
        self.press("Edit")
        self.field.press("Control+End")
        self.page.keyboard.type(text)
        self.press("Save")
        expect(self.root.locator(".message")).to_contain_text("Saved")

    def take_back(self, changes, button):
        """Presses a button of the latest of `changes` changes."""
        history = self.root.get_by_role("list", name="History").get_by_role("listitem")
        expect(history).to_have_count(changes)
        history.first.click()
        self.press(button)
        expect(history).to_have_count(changes + 1)

    def transfer(self, button, old, new):
        """Copies or renames the open key by replacing the start of the suggested name."""
        self.press("Copy or rename")
        name = self.dialog.get_by_label("New name")
        name.fill(name.input_value().replace(old, new, 1))
        self.submit(button)
        expect(self.title).to_have_text(re.compile(f"^{new}"))

    def export(self, path):
        """Exports the open directory to `path`, and returns the file's values by key."""
        with self.page.expect_download() as download:
            self.press("Export")
        download.value.save_as(path)

        def field(node, name):
            return node[name].encode() if name in node else base64.b64decode(node[f"{name}_base64"])

        nodes = [node for node in json.loads(path.read_bytes())["nodes"] if "dir" not in node]
        return {field(node, "key"): field(node, "value") for node in nodes}
