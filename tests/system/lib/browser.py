# SPDX-License-Identifier: Apache-2.0
"""Drives one page in headless Chromium, with Selenium.

    with browser.Browser() as page:
        page.open(url)
        page.wait_for_text("Brokers")"""

import contextlib
import importlib.util
import os
import re
import shutil
import tempfile
import urllib.parse

import harness
import pytest
import waiting

NEEDS = [
    pytest.mark.needs("chromium", "chromedriver"),
    pytest.mark.needs("python3-selenium", found=importlib.util.find_spec("selenium")),
]
TIMEOUT_S = 3 * harness.TIMEOUT_S
POLL_S = 0.1
DOWN = "\ue015"  # the arrow key, for press()
OPTIONS = (
    "--headless --no-first-run --disable-gpu --disable-dev-shm-usage --disable-extensions"
    " --disable-background-networking --disable-component-update --no-proxy-server"
    " --hide-scrollbars"
).split() + ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


def start_driver(home):
    # Selenium may be missing, and the cases are then skipped.
    from selenium import webdriver
    from selenium.webdriver.chrome.service import Service

    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for option in *OPTIONS, f"--user-data-dir={home}":
        options.add_argument(option)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")  # Chromium does not start as root otherwise

    # A dialog can only come from injected text, so it must fail the next command.
    options.set_capability("unhandledPromptBehavior", "dismiss and notify")
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    options.ignore_local_proxy_environment_variables()

    env = {"PATH": os.environ["PATH"], "HOME": home, "TMPDIR": home}
    service = Service(shutil.which("chromedriver"), env=env)
    return webdriver.Chrome(service=service, options=options)


class Browser(contextlib.ExitStack):
    """One page. Chromium ends with the `with` block."""

    def __enter__(self):
        self._errors = []
        with contextlib.ExitStack() as stack:
            home = tempfile.TemporaryDirectory(prefix="shmbus-", ignore_cleanup_errors=True)
            self._driver = start_driver(stack.enter_context(home))
            stack.callback(self._driver.quit)
            self.push(stack.pop_all())
        return self

    @property
    def errors(self):
        """The uncaught exceptions and the violations of the security policy so far."""
        # A failed request is not an error of the page: the tests kill brokers.
        entries = self._driver.get_log("browser")
        self._errors += [entry for entry in entries if entry.get("source") != "network"]
        return self._errors

    def call(self, method, **parameters):
        """Sends a command of the DevTools protocol, for which WebDriver has no equivalent."""
        return self._driver.execute_cdp_cmd(method, parameters)

    def evaluate(self, script):
        """Runs JavaScript in the page, and returns the value of its last expression."""
        done = self.call("Runtime.evaluate", expression=script, returnByValue=True)
        assert "exceptionDetails" not in done
        return done["result"].get("value")

    def open(self, url):
        self._driver.get(url)

    def go(self, name, /, **parameters):
        """Opens a page of the console."""
        self.evaluate(f"location.hash = '#/{name}?{urllib.parse.urlencode(parameters)}'")

    def emulate(self, width, height, scheme="light", scale=1):
        metrics = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **metrics)
        feature = {"name": "prefers-color-scheme", "value": scheme}
        self.call("Emulation.setEmulatedMedia", features=[feature])

    def texts(self, selector):
        """Returns the visible text of each matching element."""
        # The page replaces its elements at each poll, so one script must both find and read them.
        script = "return Array.from(document.querySelectorAll(arguments[0]), (e) => e.innerText)"
        return self._driver.execute_script(script, selector)

    def rows(self, table):
        """Returns the texts of the cells of the table with this id."""
        return [re.split(r"\s*\t\s*", row.strip()) for row in self.texts(f"#{table} tbody tr")]

    def text(self):
        return "".join(self.texts("body"))

    def until(self, predicate, what):
        """Waits until the predicate is true, and returns its value. Fails on any of `errors`."""

        def check():
            value = predicate()
            assert not self.errors, self.errors
            return value

        try:
            return waiting.wait_until(check, TIMEOUT_S, what, POLL_S)
        except TimeoutError as error:
            raise TimeoutError(f"{error}\n{self.text()[:4000]}") from None

    def wait_for_text(self, *texts):
        self.until(lambda: (page := self.text()) and all(t in page for t in texts), f"{texts}")

    def click(self, selector):
        self._driver.execute_script("document.querySelector(arguments[0]).click()", selector)

    def fill(self, selector, value):
        """Changes the value of a form control as a user would."""
        script = """
            const control = document.querySelector(arguments[0]);
            control.value = arguments[1];
            for (const type of ["input", "change"]) control.dispatchEvent(new Event(type));"""
        self._driver.execute_script(script, selector, str(value))

    def press(self, keys):
        """Types into the element that has the focus."""
        self._driver.switch_to.active_element.send_keys(keys)

    def download(self, selector, path):
        """Clicks an element, and returns the bytes of the file `path` that the page then saves."""
        self.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(path.parent))
        self.click(selector)
        return self.until(lambda: path.exists() and path.read_bytes(), path.name)

    def screenshot(self, path):
        self._driver.save_screenshot(str(path))
