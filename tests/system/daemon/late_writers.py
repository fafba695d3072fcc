# SPDX-License-Identifier: Apache-2.0
"""busd watches a log only if it has had a direct writer. Each kind of waiter must get the records
of such a writer although it began to wait before that. The thread busd-watcher starts with the
first watch, and so shows whether there has been one."""

import pathlib

import cluster
import group_member
import harness
import kafka_wire
import pytest

pytestmark = pytest.mark.direct

VIA_BROKER, DIRECT = ("-X", "direct=never"), ("-X", "direct=require")
SETTINGS = {**group_member.SETTINGS, "cluster.auto.rebalance": "false"}


def has_watcher(bus):
    names = pathlib.Path(f"/proc/{bus.busd.pid}/task").glob("*/comm")
    return any(name.read_text() == "busd-watcher\n" for name in names)


def start(bus, *arguments):
    command = [bus.program("busctl"), "--socket", bus.socket, *arguments]
    return bus.spawn(command, arguments[0], env=bus.environment())


def expect_watch_after_attach(leader, reader):
    """`reader` prints each value of the topic "t", and then waits for the next."""
    for value in "first", "second":
        leader.busctl("produce", *VIA_BROKER, "t", stdin=f"{value}\n")
        reader.wait_for_line(f"^{value}$")
    assert not has_watcher(leader)

    for value in "third", "fourth":
        leader.busctl("produce", *DIRECT, "t", stdin=f"{value}\n")
        reader.wait_for_line(f"^{value}$")
    harness.until(lambda: has_watcher(leader), "a watch")


def test_fetch():
    """A Fetch gets the records of a later direct writer."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")

        with kafka_wire.Client(bus.socket) as client:
            for offset, path in enumerate((VIA_BROKER, DIRECT)):
                client.send(1, 4, kafka_wire.fetch("t", offset, 300000))
                bus.busctl("produce", *path, "t", stdin="the value\n")
                assert b"the value" in client.receive().raw
                assert path == DIRECT or not has_watcher(bus)

        harness.until(lambda: has_watcher(bus), "a watch")


def test_share_fetch():
    """A ShareFetch gets the jobs of a later direct writer."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("queue", "create", "t")
        expect_watch_after_attach(bus, start(bus, "work", "t", "--", "sh", "-c", "cat; echo"))


def test_mirror():
    """A mirror gets the records of a later direct writer."""
    with cluster.Cluster(2, settings=SETTINGS) as (leader, other):
        leader.busctl("topic", "create", "t", "-r", 1)
        other.busctl("topic", "alter", "t", "-c", "retention.ms=3600000")  # waits for the metadata
        reader = start(other, "consume", "t")
        maps = pathlib.Path(f"/proc/{reader.pid}/maps")

        def has_mirror():
            leader.busctl("produce", *VIA_BROKER, "t", stdin="early\n")
            return "shmbus-mirror" in maps.read_text()

        harness.until(has_mirror, "a mirror")
        expect_watch_after_attach(leader, reader)
        assert "shmbus-mirror" in maps.read_text()


def test_follower():
    """A follower gets the records of a later direct writer, which notifies the leader itself."""
    with cluster.Cluster(2, settings=SETTINGS) as brokers:
        brokers.node(1).busctl("topic", "create", "t", "-r", 2)
        brokers.wait_isr("t", list(brokers))
        leader = brokers.leader("t")
        [follower] = brokers.others(leader)
        reader = start(follower, "consume", "t")

        for value, path in ("first", VIA_BROKER), ("second", DIRECT):
            leader.busctl("produce", *path, "-X", "acks=1", "t", stdin=f"{value}\n")
            reader.wait_for_line(f"^{value}$")
        assert not has_watcher(leader)


def test_mover():
    """The mover needs no watch, because a later topic can have no direct writer."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("queue", "create", "t")
        reader = start(bus, "consume", "t")

        for value, path in ("first", VIA_BROKER), ("second", ()):
            bus.busctl("produce", *path, "--delay", "1ms", "t", stdin=f"{value}\n")
            reader.wait_for_line(f"^{value}$")
        assert not has_watcher(bus)
