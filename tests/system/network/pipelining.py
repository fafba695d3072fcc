# SPDX-License-Identifier: Apache-2.0
"""Tests pipelining: a request that waits for its flush does not block later requests on the same
connection, and responses keep their order."""

import contextlib
import signal
import socket
import struct

import harness
import kafka_wire as wire
import tap

SETTINGS = {**harness.SMALL, "listeners": "127.0.0.1:0"}
HELD = "before:fdatasync@t-0:1:hold"


@contextlib.contextmanager
def held(**settings):
    """Yields a bus, a client and a file. The next flush of t blocks until the file is removed."""
    with harness.Bus(settings={**SETTINGS, **settings}) as bus:
        switch = bus.folder / "held"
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


def expect_answers(client, count):
    """Expects one response per batch, with consecutive offsets."""
    for i in range(count):
        answer = client.receive()
        assert answer.correlation == i, (answer.correlation, i)
        assert answer.number("i") == 1 and answer.text() == "t" and answer.number("i") == 1
        partition, error, offset = (answer.number(form) for form in "ihq")
        assert (partition, error, offset) == (0, 0, i), (partition, error, offset)


def writes_meanwhile():
    with held() as (bus, client, switch):
        send(client, 5)
        until_written(bus, 5)
        switch.unlink()
        expect_answers(client, 5)


def keeps_others_in_order():
    """Other requests run only after the preceding batches, which therefore still find their
    topic."""
    with held() as (bus, client, switch):
        send(client, 2)
        client.send(wire.DELETE_TOPICS, 1, struct.pack(">i", 1) + wire.text("t") + b"\0\0\x75\x30", 2)
        client.send(wire.METADATA, 1, b"\0\0\0\0", correlation=3)
        until_written(bus, 2)
        switch.unlink()
        expect_answers(client, 2)
        answer = client.receive()
        assert answer.correlation == 2 and answer.number("i") == 0 and answer.number("i") == 1
        assert answer.text() == "t" and answer.number("h") == 0
        assert client.receive().correlation == 3


def answers_before_it_ends():
    """On shutdown, busd acknowledges appended batches, so that the client does not send them
    again."""
    with held() as (bus, client, switch):
        send(client, 5)
        until_written(bus, 5)
        bus.busd.signal(signal.SIGTERM)
        bus.busd.line("ending")
        switch.unlink()
        expect_answers(client, 5)
        assert client.closed()
        assert bus.busd.wait() == 0, bus.busd.tail()
        bus.start()


def answers_who_is_done():
    """A client that shuts down its sending side still gets its responses, then end of file."""
    with held() as (bus, client, switch):
        send(client, 3)
        client.socket.shutdown(socket.SHUT_WR)
        until_written(bus, 3)
        switch.unlink()
        expect_answers(client, 3)
        assert client.closed()


def counts_each():
    """Each pipelined request takes an in-flight slot. Requests beyond the limit wait for a
    response."""
    with held(**{"max.in.flight.requests.per.user": 2}) as (bus, client, switch):
        send(client, 4)
        bus.busd.line("max.in.flight.requests.per.user")
        until_written(bus, 2)
        switch.unlink()
        expect_answers(client, 4)


def forgets_who_goes():
    """After a disconnect, the appended batches are kept and the in-flight slots are released."""
    with held(**{"max.in.flight.requests.per.user": 2}) as (bus, client, switch):
        send(client, 2)
        until_written(bus, 2)
        client.reset()
        with wire.Client(bus.kafka()[0]) as other:
            send(other, 2)
            until_written(bus, 4)
            switch.unlink()
            assert [other.receive().correlation for _ in range(2)] == [0, 1]


tap.run("a batch is appended while earlier ones wait for their flush", writes_meanwhile)
tap.run("other requests wait for earlier batches", keeps_others_in_order)
tap.run("busd responds to every appended batch before it shuts down", answers_before_it_ends)
tap.run("a half-closed connection gets all its responses", answers_who_is_done)
tap.run("each pipelined request counts as in flight", counts_each)
tap.run("a disconnect releases the in-flight slots", forgets_who_goes)
tap.done()
