# SPDX-License-Identifier: Apache-2.0
"""Tests topic deletion: the topic disappears at once, and its space is freed in the background.

If busd dies during a deletion, a new topic with the same name still starts empty, and the old
topic's files and shared memory are removed at the next startup."""

import subprocess

import harness
import history
import pytest
import small_disk

SETTINGS = {**harness.SMALL_SEGMENTS, **harness.EAGER_CHECKPOINTS, "flush.interval.ms": 100}
SEGMENTS = 6
# Slows down each unlink, so that waiting for all of them would be noticeable.
SLOW = "before:unlink@.log:1+:delay:400"


def fill(bus, topic, segments=SEGMENTS):
    """Creates a topic with several segments. Returns the producer."""
    bus.busctl("topic", "create", topic, "-p", "1")
    worker = bus.worker("produce", topic, 1, 110 * segments, "worker.size=20000", "acks=1")
    assert worker.wait() == 0, worker.tail()
    directory = bus.partition_dir(topic)
    assert len(list(directory.glob("*.log"))) >= segments, sorted(
        f.name for f in directory.iterdir()
    )
    return worker


def remaining_files(bus, topic):
    """Returns the topic's directories and all pending deletions."""
    deleted = bus.data / "deleted"
    found = list((bus.data / "topics").glob(f"{topic}-*"))
    return found + list(deleted.iterdir())


def wait_until_deleted(bus, topic, ignore=()):
    """Waits until the topic's files are deleted, and asserts that it is no longer listed."""
    harness.until(
        lambda: not [path for path in remaining_files(bus, topic) if path not in ignore],
        f"the files of {topic} to be deleted",
        detail=lambda: f"{remaining_files(bus, topic)}\n{bus.busd.tail()}",
    )
    assert topic not in bus.busctl("topic", "list").stdout.split()
    assert not list(bus.data.glob(f"stray/{topic}-*")), "busd does not recognize a file of its own"


def expect_recreated_empty(bus, topic):
    """Recreates the topic and asserts that none of the old records are visible."""
    bus.busctl("topic", "create", topic, "-p", "1")
    (partition,) = bus.partitions(topic)
    assert (partition["start_offset"], partition["end_offset"]) == (0, 0), partition
    worker = bus.worker("produce", topic, 5, 50)
    assert worker.wait() == 0, worker.tail()
    history.expect_valid([worker], bus.read_all(topic), min_acked=50)


def test_in_the_background():
    """Files are deleted in the background.

    busd serves other requests, including recreating the topic, while the files are being
    deleted."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(env=bus.environment(fault=SLOW))
        fill(bus, "t")
        bus.busctl("topic", "delete", "t")
        assert "t" not in bus.busctl("topic", "list").stdout.split()
        bus.busctl("topic", "create", "another", "-p", "1")
        producer = bus.worker("produce", "another", 3, 20)
        assert producer.wait() == 0, producer.tail()
        assert remaining_files(bus, "t"), "the files were deleted before busd responded"
        expect_recreated_empty(bus, "t")
        wait_until_deleted(bus, "t-none")
        assert len(bus.generations()) == 2, bus.generations()
        assert bus.stop() == 0, bus.busd.tail()


def test_no_errors_logged():
    """Twenty topics are deleted in a row.

    Deleting a topic during its maintenance is not an error."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        for i in range(20):
            fill(bus, f"t{i}", 1)
            bus.busctl("topic", "delete", f"t{i}")
        wait_until_deleted(bus, "t19")
        assert bus.stop() == 0, bus.busd.tail()
        errors = [line for line in bus.busd.err().splitlines() if " ERROR " in line]
        assert not errors, errors


def test_clients_are_notified():
    """The topic's clients are notified, and other clients continue.

    Clients attached to the topic get an error, and other clients are unaffected."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(env=bus.environment(fault=SLOW))
        bus.busctl("topic", "create", "other", "-p", "1")
        other = bus.worker("produce", "other", 2, 0, "worker.pause_us=500")
        other.wait_for_lines("ack", 10)
        fill(bus, "t")
        writer = bus.worker("produce", "t", 3, 0, "acks=all", "worker.pause_us=500")
        writer.wait_for_lines("ack", 10)
        bus.busctl("topic", "delete", "t")
        writer.wait_for_lines("fail", 1)
        assert "UNKNOWN_TOPIC_OR_PARTITION" in writer.out(), writer.tail()
        other.wait_for_lines("ack", 100)
        wait_until_deleted(bus, "t")
        assert other.stop() == 0, other.tail()
        history.expect_valid([other], bus.read_all("other"), min_acked=100)
        assert bus.stop() == 0, bus.busd.tail()


def killed(rule, recreate_first):
    """busd is killed at one step of the deletion, and completes it after the restart."""
    with harness.Bus(settings=SETTINGS) as bus:
        switch = bus.directory / "on"
        bus.start(env=bus.environment(fault=rule, when=switch))
        fill(bus, "t")
        switch.touch()
        bus.busctl("topic", "delete", "t", check=False)
        bus.busd.wait()
        if recreate_first:
            bus.start()
            assert "t" not in bus.busctl("topic", "list").stdout.split()
            expect_recreated_empty(bus, "t")
            wait_until_deleted(bus, "t-none", ignore=[bus.partition_dir("t")])
        else:
            bus.start()
            wait_until_deleted(bus, "t")
            assert not bus.generations(), bus.generations()
            expect_recreated_empty(bus, "t")
        assert bus.stop() == 0, bus.busd.tail()


KILLS = {
    "before the directory is renamed": "before:rename@/deleted/:1:kill",
    "after the directory is renamed": "after:rename@/deleted/:1:kill",
    "while the files are deleted": "before:unlink@.log:3:kill",
}


@pytest.mark.parametrize("moment", KILLS)
def test_busd_killed(moment):
    """busd is killed {moment}."""
    killed(KILLS[moment], False)


@pytest.mark.parametrize("moment", KILLS)
def test_busd_killed_name_reused(moment):
    """busd is killed {moment}, and the name is reused."""
    killed(KILLS[moment], True)


@pytest.mark.parametrize("is_killed", [False, True])
def test_foreign_files(is_killed):
    """A deletion keeps the files of a user, and still frees the name."""
    foreign = {"NOTES.txt", f"{0:020}.log.bak", "keep/a"}
    own = {"start-offset.new", f"{7:020}.log.2.cut", f"{7:020}.index.clean", "retired-7"}
    with harness.Bus(settings=SETTINGS) as bus:
        rule = KILLS["after the directory is renamed"]
        bus.start(env=bus.environment(fault=rule) if is_killed else bus.environment())
        fill(bus, "t", 2)
        (bus.partition_dir("t") / "keep").mkdir()
        for name in foreign | own:
            (bus.partition_dir("t") / name).touch()

        bus.busctl("topic", "delete", "t", check=not is_killed)
        if is_killed:
            assert bus.busd.wait() == -9
            bus.start()
        bus.busd.wait_for_line("t-0: .* files that busd has not made")
        expect_recreated_empty(bus, "t")

        (kept,) = (bus.data / "stray").iterdir()
        assert {str(path.relative_to(kept)) for path in kept.rglob("*")} == foreign | {"keep"}
        assert list((bus.data / "deleted").iterdir()) == []


def test_retried():
    """Renaming the directory fails temporarily.

    A failed deletion is retried, and the name cannot be reused until then."""
    rule = "before:rename@/deleted/:1+:EIO"
    with harness.Bus(settings=SETTINGS) as bus:
        switch = bus.directory / "on"
        bus.start(env=bus.environment(fault=rule, when=switch))
        fill(bus, "t")
        switch.touch()
        bus.busctl("topic", "delete", "t")
        assert "t" not in bus.busctl("topic", "list").stdout.split()
        bus.busd.wait_for_line("topic t.*(space left|Input/output)")
        switch.unlink()
        expect_recreated_empty(bus, "t")
        wait_until_deleted(bus, "t-none")
        assert bus.stop() == 0, bus.busd.tail()


@pytest.mark.parametrize("course", ["at once", "after a crash"])
@small_disk.needs("tmpfs")
def test_topic_in_image(course):
    """A topic in a lower layer of overlayfs, as in a container's image, is deleted {course}."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        fill(bus, "t", segments=2)
        assert bus.stop() == 0, bus.busd.tail()
        bus.remove_shared_memory()

        # The upper layer cannot be on overlayfs itself, as the test's directory may be.
        disk = small_disk.Disk(bus.directory, "tmpfs", 256 << 20)
        lower, upper, work = bus.directory / "lower", disk.path / "upper", disk.path / "work"
        bus.data.rename(lower)
        for directory in bus.data, upper, work:
            directory.mkdir(0o700)
        options = f"lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=off"
        try:
            subprocess.run(["mount", "-t", "overlay", "-o", options, "none", bus.data], check=True)
            if course == "after a crash":
                bus.start(env=bus.environment(fault="after:unlink@00.log:1:kill"))
                bus.busctl("topic", "delete", "t", check=False)
                assert bus.busd.wait() != 0
                assert (bus.data / "topics/t-0/partition.metadata").exists()
                bus.start()
            else:
                bus.start()
                bus.busctl("topic", "delete", "t")
            wait_until_deleted(bus, "t")
            expect_recreated_empty(bus, "t")
            assert "cross-device" not in bus.busd.err()
        finally:
            bus.busd.kill()
            bus.remove_shared_memory()
            subprocess.run(["umount", "-l", bus.data], check=False)
            disk.close()
