"""The console in headless Chromium.

with chromium() as browser, Console(browser, system) as console:
    console.log_in("ada", "secret")
    console.open("keys", key="greeting")
"""

import os
import shutil
import urllib.parse
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from playwright.sync_api import Locator, ViewportSize, expect, sync_playwright

from . import proc
from .cluster import ROOT
from .secure import SecureNodes

AXE = Path(os.environ.get("E2E_CONSOLE", ROOT / ".cache/console")) / "node_modules/axe-core/axe.min.js"
CLIPPING = Path(__file__).with_name("clipping.js")
FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"]
TIMEOUT_MS = 1000 * proc.DEADLINE_SECONDS
DESKTOP, PHONE = {"width": 1440, "height": 900}, {"width": 375, "height": 740}
LAPTOP = {"width": 1280, "height": 800}

expect.set_options(timeout=TIMEOUT_MS)


@contextmanager
def chromium():
    """The machine's Chromium."""
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)


class Console:
    """A browser profile with one tab, on the console of one node. `errors` collects what the browser complains of."""

    def __init__(self, browser, system, index=0):
        node = system.nodes[index]
        self.origin = f"{'https' if isinstance(system, SecureNodes) else 'http'}://{node.host}:{node.http}"
        self.context = browser.new_context(viewport=DESKTOP, ignore_https_errors=True, locale="en-US")
        self.context.set_default_timeout(TIMEOUT_MS)
        self.page = self.context.new_page()
        self.dialog = self.page.get_by_role("dialog")
        self.main = self.page.get_by_role("main")
        self.errors, self.requested = [], set()
        self.page.on(
            "console", lambda line: line.type == "error" and self.errors.append(f"{line.text} {line.location}")
        )
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("request", lambda request: self.requested.add(request.url))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.context.close()

    def take_errors(self):
        """The complaints since the last call."""
        errors, self.errors[:] = list(self.errors), []
        return errors

    def log_in(self, user, password):
        """Fills in the form with the keyboard."""
        self.page.goto(self.origin)
        expect(self.page.get_by_label("User")).to_be_focused()
        for text, key in ((user, "Tab"), (password, "Enter")):
            self.page.keyboard.insert_text(text)
            self.page.keyboard.press(key)

    def open(self, path, **params):
        """Goes to a page, and waits until it has rendered anew and loaded."""
        expect(self.page.get_by_role("navigation", include_hidden=True)).to_be_attached()
        address = f"#/{path}?{urllib.parse.urlencode(params)}"
        self.page.evaluate(
            """(address) => new Promise((done) => {
                history.replaceState(null, "", "#");
                addEventListener("hashchange", () => done(), { once: true });
                location.hash = address;
            })""",
            address,
        )
        self.wait_loaded()

    def wait_loaded(self):
        """Waits until no part of the page waits for its first data."""
        expect(self.page.locator("[aria-busy], .loading")).to_have_count(0)

    @contextmanager
    def answering(self, path, document):
        """Answers the page's requests for a path in the node's place."""
        self.page.route(self.origin + path, lambda route: route.fulfill(json=document))
        try:
            yield
        finally:
            self.page.unroute(self.origin + path)

    def button(self, name, within=None):
        return (within or self.main).get_by_role("button", name=name, exact=True)

    def cell(self, row: str, column: str) -> Locator:
        """In the row of a table that has the text `row`."""
        rows = self.main.locator("tbody tr").filter(has=self.page.get_by_text(row, exact=True))
        return rows.locator(f"td[data-label='{column}']")

    def fill(self, fields):
        """Sets the dialog's fields, by label."""
        for label, value in fields.items():
            control = self.dialog.get_by_label(label, exact=True)
            if control.evaluate("(control) => control.tagName") == "SELECT":
                control.select_option(value)
            else:
                control.fill(value)

    def submit(self, opener, fields, *buttons):
        """Opens a dialog, fills it in, presses its buttons, and waits until it has closed."""
        self.button(opener).click()
        self.fill(fields)
        for name in buttons:
            self.button(name, self.dialog).click()
        expect(self.dialog).to_have_count(0)

    def save_screenshot(self, name):
        """Saves the screen in the folder that `E2E_SCREENSHOTS` names, if it is set."""
        if folder := os.environ.get("E2E_SCREENSHOTS"):
            self.page.screenshot(path=Path(folder, f"{name.replace(' ', '-')}.png"), full_page=not self.dialog.count())

    def violations(self):
        """What axe finds serious or critical on the screen, in the light and in the dark theme."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text())
        found = []
        # Only contrast depends on the theme.
        for scheme, options in (("dark", {"runOnly": ["color-contrast"]}), ("light", {})):
            self.page.emulate_media(color_scheme=scheme)
            options |= {"resultTypes": ["violations"], "preload": False}
            for rule in self.page.evaluate("async (options) => (await axe.run(options)).violations", options):
                if rule["impact"] in ("serious", "critical"):
                    found.append(f"{scheme}: {rule['id']}: {rule['nodes'][0]['html'][:120]}")
        return found

    @contextmanager
    def _resized(self, size: ViewportSize) -> Iterator[None]:
        self.page.set_viewport_size(size)
        try:
            yield
        finally:
            self.page.set_viewport_size(DESKTOP)

    def on_phone(self) -> AbstractContextManager[None]:
        """The body sees the page on a phone's screen."""
        return self._resized(PHONE)

    def clipped_on_laptop(self, name: str) -> list[str]:
        """What a laptop's screen cuts off. It saves the screenshot `name`."""
        with self._resized(LAPTOP):
            clipped = self.page.evaluate(CLIPPING.read_text(encoding="utf-8"))
            self.save_screenshot(name)
        return clipped

    def overflows_on_phone(self, name: str) -> bool:
        """Whether the page is wider than a phone's screen. It saves the screenshot `name`."""
        with self.on_phone():
            width = self.page.evaluate(
                """async () => {
                    for (const _ of [1, 2]) await new Promise(requestAnimationFrame);
                    return document.documentElement.scrollWidth;
                }"""
            )
            self.save_screenshot(name)
        return width > PHONE["width"]
