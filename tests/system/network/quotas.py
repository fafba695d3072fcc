# SPDX-License-Identifier: Apache-2.0
"""Tests rate quotas: a client above its quota gets a throttle time and is not served during it.

No upper bound on a delay is checked, since the machine may be busy. A delay is at least the
reported throttle time, less the 1 ms resolution of busd's timers."""

import contextlib
import os
import time

import harness
import kafka_wire as wire

RATE = 100_000  # bytes per second
TICK_S = 0.001


@contextlib.contextmanager
def running_bus(**settings):
    settings = {**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0", **settings}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        yield bus
        assert bus.stop() == 0, bus.busd.tail()
        assert "closing connection" not in bus.busd.err(), bus.busd.tail()


def batch_of(size):
    return wire.batch([os.urandom(size)])


def throttle_time_ms(response):
    """Returns throttle_time_ms from a Produce v3 response."""
    assert response.number("i") == 1 and response.text() == "t" and response.number("i") == 1
    partition, error, _, _ = (response.number(fmt) for fmt in "ihqq")
    assert (partition, error) == (0, 0)
    return response.number("i")


def test_throttles_a_producer():
    """A producer above its quota is throttled.

    Requests already sent are handled after the throttle time. Throttling is logged once."""
    with running_bus(**{"quota.producer.default": RATE}) as bus, wire.Client(
        bus.kafka()[0]
    ) as client:
        before = time.monotonic()
        client.send(wire.PRODUCE, 3, wire.produce("t", batch_of(3 * RATE)))
        client.send(wire.PRODUCE, 3, wire.produce("t", batch_of(2 * RATE)), correlation=2)
        pause_s = throttle_time_ms(client.receive()) / 1000
        assert 1.9 < pause_s <= 2.1, pause_s  # the first second is free
        assert throttle_time_ms(client.receive()) > 0
        assert time.monotonic() - before >= pause_s - TICK_S
        logged = [line for line in bus.busd.err().splitlines() if "throttling" in line]
        assert (
            len(logged) == 1
            and client.name() in logged[0]
            and "quota.producer.default" in logged[0]
        ), logged


def test_throttles_a_consumer():
    """A consumer above its quota is throttled."""
    with running_bus(**{"quota.consumer.default": RATE}) as bus, wire.Client(
        bus.kafka()[0]
    ) as client:
        assert (
            throttle_time_ms(client.request(wire.PRODUCE, 3, wire.produce("t", batch_of(3 * RATE))))
            == 0
        )
        before = time.monotonic()
        client.send(wire.FETCH, 4, wire.fetch("t", 0, 0))
        client.send(wire.FETCH, 4, wire.fetch("t", 1, 0), correlation=2)
        pause_s = client.receive().number("i") / 1000
        assert 1.9 < pause_s <= 2.1, pause_s
        client.receive()
        assert time.monotonic() - before >= pause_s - TICK_S


def test_keeps_what_was_sent():
    """Throttling loses no records of a disconnected client.

    A client sends with acks=0 and disconnects. No request queued during throttling is lost."""
    with running_bus(**{"quota.producer.default": RATE}) as bus:
        with wire.Client(bus.kafka()[0]) as client:
            assert client.api_versions()  # busd must identify the client before it disconnects
            for _ in range(6):
                client.send(wire.PRODUCE, 3, wire.produce("t", batch_of(RATE // 2), acks=0))

        def ends():
            return [row["end_offset"] for row in bus.json("topic", "offsets", "t")]

        harness.until(lambda: ends() == [6], "all six records", detail=lambda: str(ends()))
