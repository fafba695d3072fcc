# SPDX-License-Identifier: Apache-2.0
"""No flush waits for the flush of another partition, in busd or in a producer. The fault shim holds
the flushes of the topic "held", and the tests check what else starts or completes meanwhile."""

import contextlib
import re
import signal
import subprocess

import harness
import kafka_wire as wire

SETTINGS = {**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0"}
NO_BACKGROUND_FLUSH = {"flush.interval.ms": 3600000}
BACKGROUND_JOBS = 8


@contextlib.contextmanager
def bus_with_held_topic(partitions, settings):
    """Yields a bus and a Kafka client. The topic "free" has one partition."""
    with harness.Bus(settings={**SETTINGS, **settings}) as bus:
        bus.start(env=holding(bus, "held-"))
        bus.busctl("topic", "create", "held", "-p", partitions)
        bus.busctl("topic", "create", "free")
        (bus.directory / "hold").touch()
        with wire.Client(bus.kafka()[0]) as client:
            yield bus, client
        release(bus)
        assert bus.stop() == 0, bus.busd.tail()


def holding(bus, path):
    return bus.environment(fault=f"before:fdatasync@/{path}:1+:hold", when=bus.directory / "hold")


def release(bus):
    (bus.directory / "hold").unlink(missing_ok=True)


def until_held(bus, process, count):
    """Waits until `process` is flushing `count` partitions at the same time."""
    path = bus.directory / "faults"

    def held():
        text = path.read_text() if path.exists() else ""
        return set(re.findall(rf"^{process.pid} .*/held-(\d+)/.*\.log$", text, re.M))

    harness.until(lambda: len(held()) >= count, f"{count} flushes", detail=lambda: str(held()))


def send_to_each(client, partitions, acks):
    for partition in range(partitions):
        request = wire.produce("held", wire.batch([b"x"]), acks=acks, partition=partition)
        client.send(wire.PRODUCE, 3, request)


def expect_acks(client, count):
    for _ in range(count):
        response = client.receive()
        assert response.number("i") == 1 and response.text() and response.number("i") == 1
        _, error = (response.number(fmt) for fmt in "ih")
        assert error == 0, error


def produce_and_commit(bus):
    """Completes a Produce request with acks=all, and an offset commit."""
    with wire.Client(bus.kafka()[0]) as client:
        client.send(wire.PRODUCE, 3, wire.produce("free", wire.batch([b"x"])))
        expect_acks(client, 1)
    bus.busctl("group", "reset", "--execute", "g", "free", "--to", "end")


def test_requests_in_parallel():
    """busd flushes for 24 requests at once, and for others beside them."""
    with bus_with_held_topic(24, NO_BACKGROUND_FLUSH) as (bus, client):
        send_to_each(client, 24, acks=-1)
        until_held(bus, bus.busd, 24)
        produce_and_commit(bus)
        release(bus)
        expect_acks(client, 24)


def test_requests_beside_background():
    """Requests do not wait for the background flush.

    There are more unflushed logs than threads."""
    with bus_with_held_topic(40, NO_BACKGROUND_FLUSH) as (bus, client):
        send_to_each(client, 40, acks=1)
        expect_acks(client, 40)
        bus.busctl("config", "set", "flush.interval.ms=10")
        until_held(bus, bus.busd, BACKGROUND_JOBS)
        produce_and_commit(bus)


def test_background_beside_background():
    """The background flush continues beside a held log."""
    with bus_with_held_topic(1, {"flush.interval.ms": 10}) as (bus, client):
        send_to_each(client, 1, acks=1)
        until_held(bus, bus.busd, 1)
        reader = bus.worker("consume", "free", 0, 3, "isolation.level=read_durable")
        for count in range(1, 4):
            assert bus.worker("produce", "free", count, 1, "acks=1").wait() == 0
            harness.until(lambda n=count: reader.count("read") == n, "a durable record")


def test_burst():
    """A burst is flushed before the next pass, and no other log with it."""
    with harness.Bus(settings=NO_BACKGROUND_FLUSH) as bus:
        bus.start()
        for topic, lines in ("slow", "x\n"), ("burst", ("x" * 500000 + "\n") * 70):
            bus.busctl("topic", "create", topic)
            bus.busctl("produce", "-X", "acks=1", topic, stdin=lines)

        def count_durable(topic):
            return len(
                bus.busctl("consume", "-e", "--durable", "-f", "%o\\n", topic).stdout.split()
            )

        harness.until(lambda: count_durable("burst") > 60, "the flush of the burst")
        assert count_durable("slow") == 0


def test_final_flush():
    """The final flush is parallel."""
    with bus_with_held_topic(4, NO_BACKGROUND_FLUSH) as (bus, client):
        send_to_each(client, 4, acks=1)
        expect_acks(client, 4)
        bus.busd.signal(signal.SIGTERM)
        until_held(bus, bus.busd, 4)
        release(bus)
        assert bus.busd.wait() == 0, bus.busd.tail()


def test_callbacks():
    """A producer's callbacks do not wait for another partition."""
    with bus_with_held_topic(4, NO_BACKGROUND_FLUSH) as (bus, _):
        env = holding(bus, "held-3")
        settings = ("worker.partition=-1", "worker.pause_us=1000")
        producer = bus.worker("stream", "held", 1, 0, *settings, env=env)
        until_held(bus, producer, 1)
        producer.wait_for_lines("ack", 100)
        release(bus)
        assert producer.stop() == 0 and producer.count("fail") == 0, producer.tail()


def test_bus_flush():
    """bus_flush() flushes its partitions at once.

    Without a callback, nothing is flushed before bus_flush()."""
    with bus_with_held_topic(4, NO_BACKGROUND_FLUSH) as (bus, _):
        options = {"env": holding(bus, "held-"), "stdin": subprocess.PIPE}
        producer = bus.worker("script", "held", 1, 0, "worker.partition=-1", **options)
        producer.popen.stdin.write(b"".join(b"1 %02x 00\n" % key for key in range(32)) + b"\n")
        producer.popen.stdin.close()
        until_held(bus, producer, 4)
        release(bus)
        assert producer.wait() == 0, producer.tail()
