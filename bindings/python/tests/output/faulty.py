# SPDX-License-Identifier: Apache-2.0
"""A bus on which some topics have no space, or their flushes fail or hang."""

import contextlib
import itertools
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from support import TIMEOUT, BusTest, harness, in_thread, shmbus  # noqa: E402

__all__ = "TIMEOUT", "FaultyTopicsTest", "harness", "in_thread", "shmbus"

FAIL, HANG = "before:fdatasync@/failing:1+:EIO", "before:fdatasync@/hanging:1+:hold"
FULL = "before:fallocate@/full:1+:ENOSPC"
LARGE = bytes(500000)
NEVER_MS = 900000

_numbers = itertools.count()


class FaultyTopicsTest(BusTest):
    """busd flushes only on request, so that a record is durable only if a client has seen to it."""

    settings = {
        "flush.interval.ms": 3600000,
        "append.lock.timeout.ms": 60000,
        "group.initial.rebalance.delay.ms": 0,
    }

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.rules = cls.bus.directory / "rules"
        cls.bus.stop()
        cls.bus.start(env=cls.bus.environment(f"{FAIL};{HANG};{FULL}", when=cls.rules))

    def output_producer(self, settings=None):
        """Returns a producer with acks=all, whose errors at the close do not matter."""
        producer = shmbus.Producer(self.config(settings))
        self.addCleanup(self.close_quietly, producer)
        return producer

    def broker_producer(self, settings=None):
        """Returns a producer whose flushes busd makes, and which thus meets the faults."""
        return self.output_producer({"direct": "never", **(settings or {})})

    def lingering_producer(self):
        """Returns a producer that sends nothing by itself."""
        return self.output_producer({"linger.ms": NEVER_MS})

    @staticmethod
    def close_quietly(client):
        with contextlib.suppress(shmbus.Error):
            client.close(TIMEOUT)

    def faulty_topic(self, prefix, rule):
        name = f"{prefix}{next(_numbers)}"
        self.end_fault()
        self.admin.create_topic(name, 1)
        with self.broker_producer() as producer:
            producer.send(name, "first")
        self.rules.write_text(rule)
        self.addCleanup(self.end_fault)
        return name

    def failing_topic(self):
        """Returns a topic that accepts records, and fails at their flush."""
        return self.faulty_topic("failing", FAIL)

    def hanging_topic(self):
        """Returns a topic that accepts records, and flushes them only after end_fault()."""
        return self.faulty_topic("hanging", HANG)

    def full_topic(self):
        """Returns a topic that has space for small records, but none for a LARGE one."""
        name = self.faulty_topic("full", FULL)
        with self.broker_producer() as producer, self.raises("DISK_FULL"):
            for _ in range(100):
                producer.send(name, LARGE)
        return name

    def end_fault(self):
        self.rules.unlink(missing_ok=True)

    def durable(self, topic):
        return self.bus.busctl("consume", "-e", "--durable", topic).stdout.split()
