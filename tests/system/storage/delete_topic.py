# SPDX-License-Identifier: Apache-2.0
"""Tests topic deletion: the topic disappears at once, and its space is freed in the background.

If busd dies during a deletion, a new topic with the same name still starts empty, and the old
topic's files and shared memory are removed at the next startup."""

import re

import harness
import history
import tap

SETTINGS = {**harness.SMALL, "flush.interval.ms": 100}
SEGMENTS = 6
# Slows down each unlink, so that waiting for all of them would be noticeable.
SLOW = "before:unlink@.log:1+:delay:400"


def fill(bus, topic, segments=SEGMENTS):
    """Creates a topic with several segments. Returns the producer."""
    bus.busctl("topic", "create", topic, "-p", "1")
    worker = bus.worker("produce", topic, 1, 110 * segments, "worker.size=20000", "acks=1")
    assert worker.wait() == 0, worker.tail()
    folder = bus.partition_folder(topic)
    assert len(list(folder.glob("*.log"))) >= segments, sorted(f.name for f in folder.iterdir())
    return worker


def left(bus, topic):
    """Returns the topic's directories and all pending deletions."""
    deleted = bus.data / "deleted"
    found = list((bus.data / "topics").glob(f"{topic}-*"))
    return found + list(deleted.iterdir())


def is_gone(bus, topic, but=()):
    """Waits until the topic's files are deleted, and asserts that it is no longer listed."""
    harness.until(
        lambda: not [path for path in left(bus, topic) if path not in but],
        f"the files of {topic} to be deleted",
        detail=lambda: f"{left(bus, topic)}\n{bus.busd.tail()}",
    )
    assert topic not in bus.busctl("topic", "list").stdout.split()


def starts_empty(bus, topic):
    """Recreates the topic and asserts that none of the old records are visible."""
    bus.busctl("topic", "create", topic, "-p", "1")
    (partition,) = bus.partitions(topic)
    assert (partition["start_offset"], partition["end_offset"]) == (0, 0), partition
    worker = bus.worker("produce", topic, 5, 50)
    assert worker.wait() == 0, worker.tail()
    history.expect_good([worker], bus.read_all(topic), least=50)


def in_the_background():
    """busd serves other requests, including recreating the topic, while the files are being
    deleted."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(env=bus.environment(fault=SLOW))
        fill(bus, "t")
        bus.busctl("topic", "delete", "t")
        assert "t" not in bus.busctl("topic", "list").stdout.split()
        bus.busctl("topic", "create", "another", "-p", "1")
        a_few = bus.worker("produce", "another", 3, 20)
        assert a_few.wait() == 0, a_few.tail()
        assert left(bus, "t"), "the files were deleted before busd responded"
        starts_empty(bus, "t")
        is_gone(bus, "t-none")
        assert len(bus.generations()) == 2, bus.generations()
        assert bus.stop() == 0, bus.busd.tail()


def its_clients_are_told():
    """Clients attached to the topic get an error, and other clients are unaffected."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(env=bus.environment(fault=SLOW))
        bus.busctl("topic", "create", "other", "-p", "1")
        other = bus.worker("produce", "other", 2, 0, "worker.pause_us=500")
        other.told("ack", 10)
        fill(bus, "t")
        writer = bus.worker("produce", "t", 3, 0, "acks=all", "worker.pause_us=500")
        writer.told("ack", 10)
        bus.busctl("topic", "delete", "t")
        writer.told("fail", 1)
        assert "UNKNOWN_TOPIC_OR_PARTITION" in writer.out(), writer.tail()
        other.told("ack", 100)
        is_gone(bus, "t")
        assert other.stop() == 0, other.tail()
        history.expect_good([other], bus.read_all("other"), least=100)
        assert bus.stop() == 0, bus.busd.tail()


def no_trouble():
    """Deleting a topic during its maintenance is not an error."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        for i in range(20):
            fill(bus, f"t{i}", 1)
            bus.busctl("topic", "delete", f"t{i}")
        is_gone(bus, "t19")
        assert bus.stop() == 0, bus.busd.tail()
        troubles = [line for line in bus.busd.err().splitlines() if re.match("<[0-3]>", line)]
        assert not troubles, troubles


def killed(rule, recreate_first):
    """busd is killed at one step of the deletion, and completes it after the restart."""
    with harness.Bus(settings=SETTINGS) as bus:
        switch = bus.folder / "on"
        bus.start(env=bus.environment(fault=rule, when=switch))
        fill(bus, "t")
        switch.touch()
        bus.busctl("topic", "delete", "t", check=False)
        bus.busd.wait()
        if recreate_first:
            bus.start()
            assert "t" not in bus.busctl("topic", "list").stdout.split()
            starts_empty(bus, "t")
            is_gone(bus, "t-none", but=[bus.partition_folder("t")])
        else:
            bus.start()
            is_gone(bus, "t")
            assert not bus.generations(), bus.generations()
            starts_empty(bus, "t")
        assert bus.stop() == 0, bus.busd.tail()


def tried_again(rule):
    """A failed deletion is retried, and the name cannot be reused until then."""
    with harness.Bus(settings=SETTINGS) as bus:
        switch = bus.folder / "on"
        bus.start(env=bus.environment(fault=rule, when=switch))
        fill(bus, "t")
        switch.touch()
        bus.busctl("topic", "delete", "t")
        assert "t" not in bus.busctl("topic", "list").stdout.split()
        bus.busd.line("topic t.*(space left|Input/output)")
        switch.unlink()
        starts_empty(bus, "t")
        is_gone(bus, "t-none")
        assert bus.stop() == 0, bus.busd.tail()


tap.run("files are deleted in the background", in_the_background)
tap.run("twenty topics are deleted in a row", no_trouble)
tap.run("the topic's clients are notified, and other clients continue", its_clients_are_told)
for name, rule in (
    ("before the directory is renamed", "before:rename@/deleted/:1:kill"),
    ("after the directory is renamed", "after:rename@/deleted/:1:kill"),
    ("while the files are deleted", "before:unlink@.log:3:kill"),
):
    tap.run(f"busd is killed {name}", killed, rule, False)
    tap.run(f"busd is killed {name}, and the name is reused", killed, rule, True)
tap.run("renaming the directory fails temporarily", tried_again, "before:rename@/deleted/:1+:EIO")
tap.done()
