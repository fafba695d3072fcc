# SPDX-License-Identifier: Apache-2.0
"""What the tests share: the package of the build tree, a busd for each test class, and helpers."""

import concurrent.futures
import contextlib
import importlib.util
import itertools
import logging
import os
import pathlib
import subprocess
import sys
import textwrap
import unittest

os.environ.setdefault("top_srcdir", str(pathlib.Path(__file__).resolve().parents[3]))
SOURCE = pathlib.Path(os.environ["top_srcdir"])
BUILD = pathlib.Path(os.environ.setdefault("top_builddir", str(SOURCE / "build")))
PACKAGE_PATH = str(BUILD / "bindings/python")
sys.path[:0] = [PACKAGE_PATH, str(SOURCE / "tests/system/lib"), str(SOURCE / "tests/lib")]

import harness
import shmbus

TIMEOUT = harness.TIMEOUT_S
SETTINGS = harness.SMALL_SEGMENTS

_numbers = itertools.count()


def need(*modules):
    """Skips the test unless it has these modules, which `./quickstart check` installs."""
    for module in modules:
        if not importlib.util.find_spec(module):
            raise unittest.SkipTest(harness.not_installed(f"the Python module {module}"))


def in_thread(function, *arguments):
    """Starts a call on a new thread, and returns its future."""
    executor = concurrent.futures.ThreadPoolExecutor(1)
    future = executor.submit(function, *arguments)
    executor.shutdown(wait=False)
    return future


class BusTest(unittest.TestCase):
    """A test with a busd, an AdminClient and a new topic of one partition."""

    settings = {}  # of busd, besides SETTINGS

    @classmethod
    def setUpClass(cls):
        cls.bus = harness.Bus(settings={**SETTINGS, **cls.settings})
        cls.addClassCleanup(cls.bus.__exit__)
        cls.bus.start()
        cls.admin = shmbus.AdminClient(cls.config())
        cls.addClassCleanup(cls.admin.close)

    def setUp(self):
        self.topic = self.create_topic()

    @classmethod
    def config(cls, settings=None):
        return {"socket.path": cls.bus.socket, **(settings or {})}

    def create_topic(self, partitions=1, **options):
        name = f"topic{next(_numbers)}"
        self.admin.create_topic(name, partitions, **options)
        return name

    def producer(self, settings=None):
        producer = shmbus.Producer(self.config({"acks": 1, **(settings or {})}))
        self.addCleanup(producer.close)
        return producer

    def consumer(self, settings=None, **options):
        consumer = shmbus.Consumer(self.config(settings), **options)
        self.addCleanup(consumer.close)
        return consumer

    def reader(self, settings=None, **options):
        """Returns a consumer at the beginning of the topic."""
        consumer = self.consumer(settings, **options)
        consumer.assign([self.topic])
        return consumer

    def member(self, settings=None, **callbacks):
        """Returns a member of the group that has the topic's name."""
        defaults = {"group.id": self.topic}
        consumer = self.consumer({**defaults, **(settings or {})})
        consumer.subscribe([self.topic], **callbacks)
        return consumer

    def at(self, offset=shmbus.OFFSET_INVALID, partition=0):
        return shmbus.TopicPartition(self.topic, partition, offset)

    def fill(self, *values):
        with shmbus.Producer(self.config({"acks": 1})) as producer:
            producer.produce_many(self.topic, values)

    def read(self, consumer, count):
        messages = []
        while len(messages) < count:
            batch = consumer.consume(count - len(messages), TIMEOUT)
            self.assertTrue(batch, f"only {len(messages)} of {count} messages arrived")
            messages += batch
        return messages

    def values(self):
        """Returns all values of the topic's first partition."""
        start, end = self.admin.watermarks(self.topic, 0)
        return [message.value() for message in self.read(self.reader(), end - start)]

    @contextlib.contextmanager
    def raises(self, name, pattern=""):
        with self.assertRaisesRegex(shmbus.Error, pattern) as caught:
            yield caught
        self.assertEqual(caught.exception.name, name, caught.exception)

    @contextlib.contextmanager
    def warns(self, *patterns):
        """Expects one warning for each pattern, and no others."""
        with self.assertLogs("shmbus", "WARNING") as logs:
            yield
            logging.getLogger("shmbus").warning("end")  # assertLogs() fails without any
        self.assertEqual(len(logs.output) - 1, len(patterns), logs.output)
        for line, pattern in zip(logs.output, patterns):
            self.assertRegex(line, pattern)

    def environment(self):
        extra = {"PYTHONPATH": PACKAGE_PATH, "BUS_SOCKET": str(self.bus.socket)}
        return self.bus.environment(extra=extra)

    def script(self, code):
        """Returns the command for a script that has `shmbus` and `topic`."""
        prologue = f"import shmbus\ntopic = {self.topic!r}\n"
        return [sys.executable, "-X", "faulthandler", "-c", prologue + textwrap.dedent(code)]

    def run_program(self, *command, **options):
        """Runs a program that must succeed, and returns its CompletedProcess."""
        options = {"env": self.environment(), "timeout": 5 * TIMEOUT, **options}
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, **options)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done
