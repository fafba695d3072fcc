# SPDX-License-Identifier: Apache-2.0
"""Tests pipelining: a request that waits for its flush does not block later requests on the same
connection, and responses keep their order."""

import contextlib
import signal
import socket
import struct

import harness
import kafka_wire as wire

SETTINGS = {**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0"}
HELD = "before:fdatasync@t-0:1:hold"


@contextlib.contextmanager
def bus_with_held_flush():
    """Yields a bus, a client and a file. The next flush of t blocks until the file is removed."""
    with harness.Bus(settings=SETTINGS) as bus:
        switch = bus.directory / "held"
        bus.start(env=bus.environment(fault=HELD, when=switch))
        bus.busctl("topic", "create", "t")
        with wire.Client(bus.kafka()[0]) as client:
            switch.touch()
            yield bus, client, switch
        assert bus.stop() == 0, bus.busd.tail()


def send(client, count):
    for i in range(count):
        client.send(wire.PRODUCE, 3, wire.produce("t", wire.batch([b"%d" % i])), correlation=i)


def until_written(bus, count):
    ends = lambda: [row["end_offset"] for row in bus.json("topic", "offsets", "t")]  # noqa: E731
    harness.until(lambda: ends() == [count], f"{count} records", detail=lambda: str(ends()))


def expect_responses(client, count):
    """Expects one response per batch, with consecutive offsets."""
    for i in range(count):
        response = client.receive()
        assert response.correlation == i, (response.correlation, i)
        assert response.number("i") == 1 and response.text() == "t" and response.number("i") == 1
        partition, error, offset = (response.number(fmt) for fmt in "ihq")
        assert (partition, error, offset) == (0, 0, i), (partition, error, offset)


def test_writes_during_flush():
    """A batch is appended while earlier ones wait for their flush."""
    with bus_with_held_flush() as (bus, client, switch):
        send(client, 5)
        until_written(bus, 5)
        switch.unlink()
        expect_responses(client, 5)


def test_other_requests_wait():
    """Other requests wait for earlier batches.

    Other requests run only after the preceding batches, which therefore still find their
    topic."""
    with bus_with_held_flush() as (bus, client, switch):
        send(client, 2)
        client.send(
            wire.DELETE_TOPICS, 1, struct.pack(">i", 1) + wire.text("t") + b"\0\0\x75\x30", 2
        )
        client.send(wire.METADATA, 1, b"\0\0\0\0", correlation=3)
        until_written(bus, 2)
        switch.unlink()
        expect_responses(client, 2)
        response = client.receive()
        assert response.correlation == 2 and response.number("i") == 0 and response.number("i") == 1
        assert response.text() == "t" and response.number("h") == 0
        assert client.receive().correlation == 3


def test_responds_before_shutdown():
    """busd responds to every appended batch before it shuts down.

    On shutdown, busd acknowledges appended batches, so that the client does not send them
    again."""
    with bus_with_held_flush() as (bus, client, switch):
        send(client, 5)
        until_written(bus, 5)
        bus.busd.signal(signal.SIGTERM)
        bus.busd.wait_for_line("shutting down")
        switch.unlink()
        expect_responses(client, 5)
        assert client.closed()
        assert bus.busd.wait() == 0, bus.busd.tail()
        bus.start()


def test_responds_after_half_close():
    """A half-closed connection gets all its responses."""
    with bus_with_held_flush() as (bus, client, switch):
        send(client, 3)
        client.socket.shutdown(socket.SHUT_WR)
        until_written(bus, 3)
        switch.unlink()
        expect_responses(client, 3)
        assert client.closed()


def test_disconnect_keeps_batches():
    """A disconnect keeps the appended batches.

    After a disconnect, the appended batches are kept, and other clients continue."""
    with bus_with_held_flush() as (bus, client, switch):
        send(client, 2)
        until_written(bus, 2)
        client.reset()
        with wire.Client(bus.kafka()[0]) as other:
            send(other, 2)
            until_written(bus, 4)
            switch.unlink()
            assert [other.receive().correlation for _ in range(2)] == [0, 1]
