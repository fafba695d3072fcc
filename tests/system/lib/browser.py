# SPDX-License-Identifier: Apache-2.0
"""Drives one page in headless Chromium, with the DevTools protocol over a pipe.

    with browser.Browser() as page:
        page.open(url)
        page.wait_for_text("Brokers")"""

import base64
import fcntl
import json
import os
import select
import signal
import subprocess
import tempfile

import harness
import waiting

PROGRAM = "chromium"
TIMEOUT_S = 3 * harness.TIMEOUT_S
POLL_S = 0.1
OPTIONS = (
    "--headless --remote-debugging-pipe --no-sandbox --no-zygote --no-first-run --disable-gpu"
    " --disable-dev-shm-usage --disable-extensions --disable-background-networking"
    " --disable-component-update --no-proxy-server --hide-scrollbars"
).split() + ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


class Browser:
    """`errors` collects uncaught exceptions, dialogs and violations of the security policy."""

    def __init__(self):
        self.errors = []
        self._last_id = 0
        self._session = None
        self._input = b""

    def __enter__(self):
        self._home = tempfile.TemporaryDirectory(prefix="shmbus-", ignore_cleanup_errors=True)
        commands, self._commands = os.pipe()
        self._replies, replies = os.pipe()

        def pass_pipes():
            # Chromium uses the descriptors 3 and 4. Either pipe may have one of these numbers
            # already, so both are first copied to higher ones.
            high = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 5) for fd in (commands, replies)]
            os.dup2(high[0], 3)
            os.dup2(high[1], 4)

        self._log = tempfile.TemporaryFile()
        self._process = subprocess.Popen(
            [PROGRAM, *OPTIONS, f"--user-data-dir={self._home.name}", "about:blank"],
            env={"PATH": os.environ["PATH"], "HOME": self._home.name, "TMPDIR": self._home.name},
            stdin=subprocess.DEVNULL,
            stdout=self._log,
            stderr=self._log,
            close_fds=False,
            preexec_fn=pass_pipes,
            start_new_session=True,
        )
        os.close(commands)
        os.close(replies)

        try:
            target = harness.until(self._find_page, "Chromium's page", TIMEOUT_S)
            attached = self.call("Target.attachToTarget", targetId=target, flatten=True)
            self._session = attached["sessionId"]
            for domain in ("Page", "Runtime", "Log"):
                self.call(f"{domain}.enable")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        os.close(self._commands)
        os.close(self._replies)
        self._log.close()
        self._home.cleanup()

    def _find_page(self):
        targets = self.call("Target.getTargets")["targetInfos"]
        return next((target["targetId"] for target in targets if target["type"] == "page"), None)

    def _receive(self):
        while b"\0" not in self._input:
            is_ready = select.select([self._replies], [], [], TIMEOUT_S)[0]
            data = os.read(self._replies, 1 << 20) if is_ready else b""
            if not data:
                self._log.seek(0)
                raise RuntimeError(f"Chromium does not respond:\n{self._log.read()[-3000:]}")
            self._input += data

        message, _, self._input = self._input.partition(b"\0")
        return json.loads(message)

    def _note(self, method, parameters):
        # A failed request is not an error of the page: the tests kill brokers.
        if method == "Log.entryAdded" and parameters["entry"]["source"] != "network":
            if parameters["entry"]["level"] == "error":
                self.errors.append(parameters["entry"])
        elif method == "Runtime.exceptionThrown":
            self.errors.append(parameters)
        elif method == "Page.javascriptDialogOpening":
            raise AssertionError(f"the page has opened a dialog: {parameters}")

    def call(self, method, **parameters):
        """Sends a command, and returns its result."""
        self._last_id += 1
        command = {"id": self._last_id, "method": method, "params": parameters}
        if self._session:
            command["sessionId"] = self._session
        os.write(self._commands, json.dumps(command).encode() + b"\0")

        while (message := self._receive()).get("id") != self._last_id:
            self._note(message.get("method"), message.get("params"))
        assert "error" not in message, (method, message)
        return message["result"]

    def evaluate(self, expression):
        """Returns the value of a JavaScript expression."""
        done = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in done, done
        return done["result"].get("value")

    def open(self, url):
        self.call("Page.navigate", url=url)

    def emulate(self, width, height, scheme="light", scale=1):
        metrics = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **metrics)
        feature = {"name": "prefers-color-scheme", "value": scheme}
        self.call("Emulation.setEmulatedMedia", features=[feature])

    def texts(self, selector):
        """Returns the visible text of each matching element."""
        found = f"document.querySelectorAll({json.dumps(selector)})"
        return self.evaluate(f"Array.from({found}, (element) => element.innerText)")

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
        self.evaluate(f"document.querySelector({json.dumps(selector)}).click()")

    def fill(self, selector, value):
        """Changes the value of a form control as a user would."""
        self.evaluate(
            f"""{{
            const control = document.querySelector({json.dumps(selector)});
            control.value = {json.dumps(str(value))};
            for (const type of ["input", "change"]) control.dispatchEvent(new Event(type));
        }}"""
        )

    def screenshot(self, path):
        with open(path, "wb") as file:
            file.write(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
