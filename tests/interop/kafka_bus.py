# SPDX-License-Identifier: Apache-2.0
"""Helpers for tests with third-party clients: a bus with a TCP listener, distinct records, and
ways to read what was stored.

    with kafka_bus.Broker() as broker:
        broker.bus.busctl("topic", "create", "t")
        program = broker.spawn(["kcat", "-b", broker.address, "-C", "-t", "t"])
        ...
"""

import pathlib
import struct

import harness

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


class Broker:
    """A bus that serves Kafka clients at `address`. On leaving the context, busd must shut down
    cleanly and, unless `forbid_disconnects` is false, must not have disconnected any client."""

    def __init__(self, forbid_disconnects=True, **settings):
        defaults = {
            "listeners": "127.0.0.1:0",
            "group.initial.rebalance.delay.ms": 0,
        }
        self.forbid_disconnects = forbid_disconnects
        self.bus = harness.Bus(settings={**defaults, **settings})
        self.address = None

    def __enter__(self):
        self.bus.__enter__()
        self.bus.start()
        host, port = self.bus.kafka()[0]
        self.address = f"{host}:{port}"
        return self

    def __exit__(self, kind, *rest):
        try:
            if kind is None:
                assert self.bus.stop() == 0, self.bus.busd.tail()
                assert (
                    not self.forbid_disconnects or "closing connection" not in self.bus.busd.err()
                ), self.bus.busd.tail()
        finally:
            self.bus.__exit__(kind, *rest)

    def spawn(self, arguments, **options):
        """Starts a program that is killed with the broker, at the latest."""
        name = pathlib.Path(arguments[0]).name
        return self.bus.spawn(arguments, name, env=self.bus.environment(), **options)

    def run(self, *arguments, stdin=None):
        """Runs a program that must succeed and returns its output."""
        done = self.bus.run(*arguments, stdin=stdin)
        assert done.returncode == 0, done
        return done.stdout

    def read_locally(self, topic, fmt="%p %o %T %k %s\\n"):
        """Reads the topic through shared memory. Returns one line per record."""
        return self.bus.busctl("consume", "-e", "-f", fmt, topic).stdout.splitlines()

    def codecs_of(self, topic, partition=0):
        """Returns the codec numbers of the batches in the partition's segment files."""
        found = set()
        for path in self.bus.partition_dir(topic, partition).glob("[0-9]*.log"):
            raw, at = path.read_bytes(), 0
            while at + 61 <= len(raw) and (length := struct.unpack_from(">i", raw, at + 8)[0]) > 0:
                found.add(raw[at + 22] & 7)
                at += 12 + length
        return found


def records(count, word="record"):
    """Returns `count` distinct (key, value) pairs."""
    return [(f"{word}-key-{i}", f"{word}-value-{i}") for i in range(count)]
