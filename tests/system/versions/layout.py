# SPDX-License-Identifier: Apache-2.0
"""libbus uses the socket while busd has another shared memory layout."""

import pathlib

import cluster
import harness
import history
import pytest

OTHER_BUSD = harness.BUILD / "tests/system/versions/busd_other_layout"
WARNING = "different shared memory layouts"


def spawn(bus, *arguments):
    return bus.spawn([bus.program("busctl"), "--socket", bus.socket, *arguments], arguments[0])


def restart(bus, program):
    assert bus.stop() == 0, bus.busd.tail()
    bus.daemon = program
    bus.start()


def maps_log(process):
    return "/topics/" in pathlib.Path(f"/proc/{process.pid}/maps").read_text()


@pytest.fixture(scope="module")
def other_bus():
    """A bus whose busd has been replaced by one with another layout."""
    with harness.Bus() as shared:
        shared.start()
        restart(shared, OTHER_BUSD)
        yield shared


def test_streams(other_bus):
    """Producers, consumers and groups work with another layout."""
    other_bus.busctl("topic", "create", "t")
    assert other_bus.busctl("produce", "t", stdin="a\nb\nc\n").stderr.count(WARNING) == 1
    done = other_bus.busctl("consume", "-e", "t")
    assert done.stdout == "a\nb\nc\n" and done.stderr.count(WARNING) == 1, done
    assert other_bus.busctl("consume", "-e", "-l", "t").stdout == "c\n"
    assert other_bus.busctl("consume", "-G", "g", "-c", 1, "t").stdout == "a\n"
    other_bus.busctl("topic", "delete-records", "-y", "t", "--before", "offset", 2)
    assert other_bus.busctl("consume", "-G", "g", "-e", "t").stdout == "c\n"
    (state,) = other_bus.partitions("t")
    assert (state["start_offset"], state["durable_offset"], state["end_offset"]) == (2, 3, 3), state
    done = other_bus.busctl("produce", "-X", "direct=require", "t", stdin="d\n", check=False)
    harness.expect_failure(done, 1, WARNING)


def test_deleted_topic(other_bus):
    """A consumer reports a deleted topic."""
    other_bus.busctl("topic", "create", "doomed")
    other_bus.busctl("produce", "doomed", stdin="a\n")
    consumer = spawn(other_bus, "consume", "doomed")
    consumer.wait_for_line("^a$")
    other_bus.busctl("topic", "delete", "doomed")
    assert consumer.wait() == 1 and "deleted" in consumer.err(), consumer.tail()


def test_queue(other_bus):
    """Workers work with another layout.

    With a limit of one delivery, the attempt to read a job in place must not count."""
    other_bus.busctl("queue", "create", "jobs", "-c", "share.delivery.count.limit=1")
    other_bus.busctl("produce", "jobs", stdin="a\nb\nc\n")
    done = other_bus.busctl("work", "-c", 3, "jobs", "--", "cat")
    assert sorted(done.stdout) == ["a", "b", "c"] and done.stderr.count(WARNING) == 1, done


def test_service(other_bus):
    """Requests get their replies with another layout."""
    server = spawn(other_bus, "reply", "shout", "--", "tr", "a-z", "A-Z")
    server.wait_for_line("serving")
    done = other_bus.busctl("request", "-t", f"{harness.TIMEOUT_S:.0f}s", "shout", "a", "b")
    assert done.stdout == "A\nB\n" and server.stop() == 0, (done, server.tail())


def upgrade(bus):
    bus.busctl("topic", "create", "load", "-p", 3)
    kinds = ("produce", "acks=all"), ("stream", "acks=all"), ("produce", "acks=all", "linger.ms=1")
    producers = [
        bus.worker(kind, "load", number, 0, "worker.pause_us=1000", *settings)
        for number, (kind, *settings) in enumerate(kinds, 1)
    ]
    reader = bus.worker("consume", "load", 9, 0)

    def expect_progress(in_place):
        reader.until(lambda _: maps_log(reader) == in_place, f"in_place={in_place}")
        for producer in producers:
            producer.wait_for_lines("ack", 40)
        reader.wait_for_lines("read", 40)

    expect_progress(in_place=True)
    restart(bus, OTHER_BUSD)
    expect_progress(in_place=False)
    restart(bus, harness.Bus.daemon)
    expect_progress(in_place=True)
    for producer in producers:
        assert producer.stop() == 0 and producer.count("fail") == 0, producer.tail()
    late = bus.read_all("load")
    total = sum(line.startswith("read") for line in late)
    reader.until(lambda _: reader.count("read") >= total, "all records")
    assert reader.stop() == 0, reader.tail()
    history.expect_valid(producers, late, [reader], 360)


def test_upgrade(bus):
    """Running clients follow an upgrade and a downgrade."""
    bus.start()
    upgrade(bus)


def test_upgrade_during_flush(bus):
    """A flush outlasts an upgrade.

    Records are in the log, but their producer can no longer see or make the flush."""
    bus.start()
    bus.busctl("topic", "create", "flushed")
    held = bus.directory / "held"
    env = bus.environment(fault="before:fdatasync:1+:hold;before:msync:1+:hold", when=held)
    producer = bus.worker("stream", "flushed", 1, 0, "worker.pause_us=1000", env=env)
    producer.wait_for_lines("ack", 3)
    bus.kill()  # a shutdown would flush the log
    held.touch()
    producer.until(lambda _: producer.count("send") > producer.count("ack") + 50, "a backlog")
    bus.daemon = OTHER_BUSD
    bus.start()
    bus.partitions("flushed")  # busd opens the log, which ends the shm generation
    held.unlink()
    sent = producer.count("send")
    producer.until(lambda _: producer.count("ack") > sent, "the acknowledgements")
    assert producer.stop() == 0 and producer.count("fail") == 0, producer.tail()
    history.expect_valid([producer], bus.read_all("flushed"), [], 3)


def test_upgrade_in_cluster():
    """Running clients of a replicated topic follow an upgrade and a downgrade."""
    with cluster.Cluster(3) as brokers:
        upgrade(next(iter(brokers)))
