# SPDX-License-Identifier: Apache-2.0
"""Controls program.c, which has a producer for the topic "t"."""

import os
import subprocess

import harness

PROGRAM = harness.BUILD / "tests/system/client/scripted/program"


class Client:
    """A client without direct access. `stderr` is a descriptor that replaces its standard error."""

    def __init__(self, bus, *settings, stderr=None):
        settings = f"socket.path={bus.socket}", "direct=never", *settings
        self.process = bus.spawn(
            [PROGRAM, *(word for setting in settings for word in setting.split("="))],
            "scripted",
            env=bus.environment(),
            stdin=subprocess.PIPE,
            preexec=None if stderr is None else lambda: os.dup2(stderr, 2),
        )

    def run(self, *command):
        """Returns the result of a command."""
        before = self.process.count("result")
        os.write(self.process.popen.stdin.fileno(), " ".join(map(str, command)).encode() + b"\n")
        self.process.until(
            lambda process: process.count("result") > before, f"the end of {command}"
        )
        return int(self.process.lines()[-1].split()[1])

    def wait_connected(self, is_connected):
        harness.until(lambda: self.run("connected") == is_connected, "the connection to change")

    def end(self):
        """Ends the program, and returns the lines of its standard error."""
        self.process.popen.stdin.close()
        assert self.process.wait() == 0, self.process.tail()
        return self.process.err().splitlines()
