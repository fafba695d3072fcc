# SPDX-License-Identifier: Apache-2.0
"""Programs as they run in production: each has its own user, and perhaps its own PID namespace.
A test sends them lines of Python, and examines from outside which files they have mapped."""

import json
import os
import pathlib
import signal
import subprocess
import sys

import harness
import pytest
import tutorial

SENSOR, PANEL, OTHER = 70301, 70302, 70303
NEEDS = [pytest.mark.root, *tutorial.NEEDS]
LOOP = harness.SOURCE / "tests/system/daemon/program_loop.py"


def with_programs(test):
    """Marks a case that uses a Program, in a file whose other cases do not."""
    for mark in NEEDS:
        test = mark(test)
    return test


def define(bus, text):
    path = bus.directory / "bus.conf"
    path.write_text(text)
    bus.busctl("apply", "--force", path)


def topic(*lines, name="t", writers=f"user:{SENSOR}", memory="4m"):
    """Returns the definition of a topic that PANEL reads. With memory=None, it is on disk."""
    size = [f"memory.bytes = {memory}"] if memory else []
    head = [f"[topic {name}]", f"writers = {writers}", f"readers = user:{PANEL}"]
    return "\n".join([*head, *size, *lines, ""])


class Program:
    """A process in which `p` is a producer with `settings`; program_loop.py has its functions."""

    def __init__(self, bus, uid, container=False, settings=None):
        self.bus, self.lines_sent = bus, 0
        bus.directory.chmod(0o755)
        package = harness.BUILD / "uninstalled/python"
        env = bus.environment(extra={"BUS_SOCKET": bus.socket, "PYTHONPATH": package})
        prefix = ["unshare", "--pid", "--fork"] if container else []
        command = [*prefix, sys.executable, "-B", LOOP, uid]
        self.process = bus.spawn(command, "program", env=env, stdin=subprocess.PIPE)
        self.run(f"p = shmbus.Producer({settings or {}})")

        self.pid = pid = self.process.pid
        if container:
            self.pid = int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def begin(self, line):
        """Starts a line, and does not wait for it."""
        self.process.popen.stdin.write(line.encode() + b"\n")
        self.process.popen.stdin.flush()
        self.lines_sent += 1

    def result(self):
        """Waits for the last line. Returns its value and its error, or None for either."""
        self.process.until(lambda process: len(process.lines()) >= self.lines_sent, "a result")
        return json.loads(self.process.lines()[-1])

    def run(self, line):
        """Returns the value of a line, which must not fail."""
        self.begin(line)
        value, error = self.result()
        assert error is None, line
        return value

    def send(self, *values, topic="t", size=0):
        """Sends each value as a record of its own, padded with spaces to `size` bytes."""
        self.run(f"for v in {values}: p.send({topic!r}, v.ljust({size}))")

    def path(self, topic="t"):
        return self.run(f"p.path({topic!r}, 0).kind")

    def read(self, last, topic="t"):
        """Reads a topic from its start with a new consumer. Returns the values up to `last`."""
        return self.run(f"receive(open_consumer({topic!r}), {last!r})")

    def files(self, part="/t-0/", mode="rw-s"):
        """Returns paths that open the files that the process has mapped, even if they are deleted.
        Their names contain `part`. writers.lock is left out."""
        lines = pathlib.Path(f"/proc/{self.pid}/maps").read_text().splitlines()
        found = [line for line in lines if part in line and mode in line.split()[1]]
        return [
            pathlib.Path(f"/proc/{self.pid}/map_files/{line.split()[0]}")
            for line in found
            if "writers.lock" not in line
        ]

    def sockets(self):
        """Returns the inodes of the sockets that the process has open."""
        links = map(os.path.realpath, pathlib.Path(f"/proc/{self.pid}/fd").iterdir())
        return {link for link in links if "socket:" in link}

    def overwrite(self, old, new):
        """Does what a stale pointer could: changes `old` in the process's writable segments."""
        [path] = [path for path in self.files() if old in path.read_bytes()]
        with open(path, "r+b") as segment:
            os.pwrite(segment.fileno(), new, segment.read().index(old))

    def listed(self):
        """Returns the path and the reason of each topic that `client list` shows it to write."""
        clients = [
            client for client in self.bus.json("client", "list") if client["pid"] == self.pid
        ]
        uses = [use for client in clients for use in client["topics"]]
        return [(use["path"], use["reason"]) for use in uses if use["access"] == "write"]

    def kill(self):
        os.kill(self.pid, signal.SIGKILL)
        self.process.wait()
