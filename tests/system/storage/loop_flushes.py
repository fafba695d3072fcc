#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The event loop makes no flush while it serves clients. The fault shim delays every flush, and
logs those of the main thread. tests/sim/cluster/checks/loop.c also checks the locks, and lists the
exceptions, which these cases avoid."""

import signal

import cluster
import harness
import kafka_wire as wire

SETTINGS = {**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0"}
FLUSHES = ("fsync", "fdatasync", "msync", "pwrite@+dsync")
RULES = ";".join(f"before:{call}:1+:delay:5;main:{call}:1+:delay:1" for call in FLUSHES)
NO_BACKGROUND_FLUSH = {**SETTINGS, "flush.interval.ms": 3600000}
NEW_DIRECTORY = slice(352, 356)  # of struct shm_control
VIA_BROKER = ("direct=never", "worker.size=200000")


def start(bus, rules=RULES):
    bus.start(env=bus.environment(fault=rules, when=bus.directory / "armed"))


def arm(bus):
    (bus.directory / "armed").touch()


def logged(bus):
    path = bus.directory / "faults"
    return [line.split() for line in path.read_text().splitlines()] if path.exists() else []


def check_and_disarm(bus):
    (bus.directory / "armed").unlink()
    assert any(words[1] == "before" for words in logged(bus)), "no flush was delayed"
    on_loop = [words for words in logged(bus) if words[1] == "main"]
    assert not on_loop, on_loop


def produce(bus, topic, number, count, *settings):
    worker = bus.worker("stream", topic, number, count, *settings)
    assert worker.wait() == 0 and worker.count("ack") == count, worker.tail()


def use_topic(bus, *options):
    bus.busctl("topic", "create", "t", "-p", 3, *options)
    produce(bus, "t", 1, 30, "worker.partition=-1")
    produce(bus, "t", 2, 40, *VIA_BROKER)
    harness.until(lambda: len(list(bus.partition_dir("t").glob("0*.log"))) > 1, "a roll")
    bus.busctl("topic", "alter", "t", "-c", "retention.ms=3600000")
    bus.busctl("group", "reset", "--execute", "g", "t", "--to", "end")
    bus.busctl("topic", "delete-records", "-y", "--before", "offset", 1, "t")
    bus.busctl("topic", "delete", "--yes", "t")
    bus.busctl("topic", "create", "t", *options)
    produce(bus, "t", 3, 1)


def test_single_broker():
    """A single broker's loop makes no flush."""
    with harness.Bus(settings=SETTINGS) as bus:
        start(bus)
        bus.busctl("topic", "create", "first")
        bus.busctl("group", "reset", "--execute", "g", "first", "--to", "end")
        arm(bus)
        use_topic(bus)
        check_and_disarm(bus)


def test_three_brokers():
    """No loop in a cluster makes a flush."""
    with cluster.Cluster(3, settings=harness.SMALL_SEGMENTS) as brokers:
        for broker in brokers:
            broker.stop()
            start(broker)
            brokers.wait_healthy()
        for broker in brokers:
            arm(broker)
        first, second, _ = brokers
        use_topic(first, "-r", 3)
        first.busctl("topic", "delete", "--yes", "t")
        first.busctl("topic", "create", "moving", "-p", 3, "-r", 3)
        produce(first, "moving", 4, 30, "direct=never", "worker.partition=-1")
        second.busd.signal(signal.SIGKILL)
        brokers.wait_fenced(second)
        produce(first, "moving", 5, 30, "direct=never", "worker.partition=-1")
        for broker in brokers:
            check_and_disarm(broker)


def test_new_directories():
    """The first records wait for no directory, unless they must be durable.

    Only what promises durability waits for them."""
    with harness.Bus(settings=SETTINGS) as bus:
        start(bus, "before:fsync@/topics:1+:hold")
        bus.busctl("topic", "create", "t", "-p", 8)
        bus.busctl("topic", "create", "durable")
        arm(bus)
        with wire.Client(bus.kafka()[0]) as client:
            client.send(wire.PRODUCE, 3, wire.produce("durable", wire.batch([b"x"])))
            harness.until(lambda: any("durable-0" in w[-1] for w in logged(bus)), "a held flush")
            produce(bus, "t", 1, 100, "acks=1", "worker.partition=-1")
            assert all(bus.partition_dir("t", index).exists() for index in range(8))
            isolation = "isolation.level=read_durable"
            reader = bus.reader("durable", 0, 0, isolation, idle_timeout_ms=100)
            assert reader.wait() == 0 and reader.count("read") == 0, reader.tail()
            (bus.directory / "armed").unlink()
            client.receive()


def test_directory_flushed_by_checkpoint():
    """Writers learn of a directory that a checkpoint flushed.

    A direct writer that is not told would wait for a second, and then call syncfs()."""
    with harness.Bus(settings=NO_BACKGROUND_FLUSH) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        produce(bus, "t", 1, 40, "acks=1", *VIA_BROKER)  # a roll needs the first checkpoint
        produce(bus, "t", 2, 1, "acks=1", "direct=require")
        (page,) = (path for path in bus.objects() if path.suffix == ".ctl")
        harness.until(lambda: not any(page.read_bytes()[NEW_DIRECTORY]), "a durable directory")


def test_directory_failed_in_checkpoint():
    """A directory's failed flush is final, also in a checkpoint."""
    with harness.Bus(settings=NO_BACKGROUND_FLUSH) as bus:
        start(bus, "before:fsync@/topics/t-0:1:EIO")
        bus.busctl("topic", "create", "t")
        arm(bus)
        bus.worker("stream", "t", 1, 40, "acks=1", *VIA_BROKER)
        bus.busd.wait_for_line("cannot flush directory")
        worker = bus.worker("produce", "t", 2, 1, "direct=never", "retries=0")
        worker.wait()
        assert worker.count("fail") == 1 and worker.count("ack") == 0, worker.tail()
