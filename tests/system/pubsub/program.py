# SPDX-License-Identifier: Apache-2.0
"""A Python process that runs the statements that a test gives it, as any user and on any broker."""

import ast
import contextlib
import os
import signal
import subprocess
import sys

import harness

INTERPRETER = """
import ast, asyncio, os, random, shmbus, sys, time
from shmbus import Consumer, Producer, Publisher, Subscriber

def numbers(subscriber, count):
    return [int(subscriber.poll(60).value()) for _ in range(count)]

def sizes(subscriber, count):
    return [len(subscriber.poll(60).value()) for _ in range(count)]

def publish(publisher, numbers, size=10000):
    for number in numbers:
        publisher.publish(b"%*d" % (size, number))

# The other user may have no access to the build directory, so the package is loaded first.
if uid := int(sys.argv[1]):
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)

for line in sys.stdin:
    try:
        tree = ast.parse(ast.literal_eval(line))
        last = tree.body.pop().value if isinstance(tree.body[-1], ast.Expr) else ast.Constant(None)
        exec(compile(tree, "test", "exec"))
        result = eval(compile(ast.fix_missing_locations(ast.Expression(last)), "test", "eval"))
        print(repr((result if not hasattr(result, "offset") else result.offset, None)))
    except shmbus.Error as error:
        print(repr((None, f"{error.name}: {error}")))
"""

WRITER, READER, STRANGER = 70301, 70302, 70303


class Program:
    def __init__(self, bus, uid=0):
        """`uid` 0 is the user of the test, who need not be root."""
        if uid:
            bus.directory.chmod(0o755)
        variables = {"BUS_SOCKET": bus.socket, "PYTHONPATH": harness.BUILD / "uninstalled/python"}
        self.process = bus.spawn(
            [sys.executable, "-u", "-c", INTERPRETER, uid],
            "program",
            env=bus.environment(extra=variables),
            stdin=subprocess.PIPE,
        )
        self.started = 0

    def start(self, code):
        """Starts statements, of which the last may be an expression that gives the result."""
        self.started += 1
        self.code = code
        os.write(self.process.popen.stdin.fileno(), f"{code!r}\n".encode())

    def is_done(self):
        return len(self.process.lines()) == self.started

    def _finish(self, seconds=harness.TIMEOUT_S * 2):
        self.process.until(lambda _: self.is_done(), self.code, seconds)
        return ast.literal_eval(self.process.lines()[-1])

    def result(self, **options):
        """Waits for the result of the last start(). A delivery is returned as its offset."""
        result, error = self._finish(**options)
        assert error is None, f"{self.code}: {error}"
        return result

    def __call__(self, code):
        self.start(code)
        return self.result()

    def error(self, code):
        """Runs statements that must raise an error of the bus. Returns its name and its text."""
        self.start(code)
        result, error = self._finish()
        assert error, f"{code} has returned {result}"
        return error

    @contextlib.contextmanager
    def stopped(self):
        self.process.signal(signal.SIGSTOP)
        self.process.wait_stopped()
        yield
        self.process.signal(signal.SIGCONT)

    def until(self, code):
        harness.until(lambda: self(code), code)


def define(bus, text):
    """Applies definitions."""
    path = bus.directory / "definitions.conf"
    path.write_text(text)
    bus.busctl("apply", path)


def define_news(bus, writers=(WRITER,)):
    """Defines a small topic, which READER may read."""
    users = ", ".join(f"user:{uid}" for uid in writers)
    define(bus, f"[topic news]\nmemory.bytes = 256k\nwriters = {users}\nreaders = user:{READER}\n")
