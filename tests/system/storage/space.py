# SPDX-License-Identifier: Apache-2.0
"""Space can always be freed, and is taken only when it is needed."""

import json
import os
import pathlib

import harness
import pytest
import small_disk
from small_disk import allocated, bus_on_disk

MIB = 1 << 20
NO_WAIT = ("-X", "max.block.ms=200")
DELETE_RECORDS = ("delete-records", "-y", "t", "--before", "end")


def lines(size):
    return ("x" * 999 + "\n") * (size // 1000)


def free_bytes(disk):
    status = os.statvfs(disk.path)
    return status.f_bavail * status.f_frsize


def kept_records(bus, topic):
    return sum(p["end_offset"] - p["start_offset"] for p in bus.partitions(topic))


def test_reading_reserves_nothing():
    """Reading a partition reserves no space."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "4", "-c", "max.message.bytes=8m")
        for _ in range(2):
            bus.busctl("topic", "describe", "t")
            bus.busctl("topic", "offsets", "t")
            bus.busctl("consume", "-e", "t")
            assert bus.stop() == 0, bus.busd.tail()
            assert allocated(bus.data / "topics") < MIB // 4
            bus.start()
        for partition, direct in enumerate(("auto", "never")):
            bus.busctl("produce", "-X", f"direct={direct}", "-p", str(partition), "t", stdin="x\n")
        assert kept_records(bus, "t") == 2


def test_unused_partitions_are_released():
    """Partitions that a producer did not use are released."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "8")
        for _ in range(2):
            bus.busctl("produce", "-p", "0", "t", stdin="x\n")
            harness.until(lambda: allocated(bus.data / "topics") < 3 * MIB, "the space")
        bus.busctl("produce", "-p", "7", "t", stdin="x\n")
        assert kept_records(bus, "t") == 3


def test_quiet_partitions_are_small():
    """Many quiet partitions share their preallocation.

    Each partition gets one record, and two of them then get the largest batch."""
    count = 64
    records = "".join(json.dumps({"partition": i, "value": "x"}) + "\n" for i in range(count))
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", str(count))
        bus.busctl("produce", "-J", "t", stdin=records)
        assert allocated(bus.data / "topics") < 56 * MIB
        for partition, direct in enumerate(("require", "never"), count - 2):
            options = ("-X", f"direct={direct}", "-p", str(partition))
            bus.busctl("produce", *options, "t", stdin="x" * (MIB - 100) + "\n")
        assert kept_records(bus, "t") == count + 2


@pytest.mark.parametrize(
    "storage, direct", [("disk", "auto"), ("disk", "never"), ("memory", "auto")]
)
def test_retention_bounds_topic(storage, direct):
    """retention.bytes bounds a {storage} topic, direct={direct}.

    retention.bytes applies at each roll, with the default segment.bytes and check interval."""
    with harness.Bus() as bus:
        bus.start()
        settings = ("-c", f"storage.type={storage}", "-c", "retention.bytes=4m")
        bus.busctl("topic", "create", "t", "-p", "1", *settings)
        bus.busctl("produce", "-X", f"direct={direct}", "t", stdin=lines(24 * MIB))
        harness.until(lambda: kept_records(bus, "t") < 7 * MIB // 1000, "retention")
        assert kept_records(bus, "t") > 4 * MIB // 1100
        if storage == "disk":
            harness.until(lambda: allocated(bus.data) < 11 * MIB, "the space")


def test_larger_batches_after_restart():
    """max.message.bytes can be raised after a restart.

    The small segments of a topic with retention.bytes do not limit max.message.bytes."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1", "-c", "retention.bytes=4m")
        bus.busctl("produce", "t", stdin="x\n")
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        bus.busctl("topic", "alter", "t", "-c", "max.message.bytes=3m")
        record = "x" * 2 * MIB + "\n"
        harness.until(
            lambda: bus.busctl("produce", "t", stdin=record, check=False).returncode == 0,
            "a large record to be accepted",
        )


def full_disk_is_freed(kind, restart, *command):
    """The active segment holds all the data, and neither its index nor LMDB can grow."""
    with bus_on_disk(kind, 96 * MIB) as (bus, disk):
        bus.busctl("topic", "create", "other", "-p", "1")
        bus.busctl("topic", "create", "t", "-p", "1")

        # How much still fits after the disk is filled varies. Write enough beforehand, so that the
        # deletion always makes room for the last write below.
        bus.busctl("produce", "t", stdin=lines(2 * MIB))
        disk.fill()
        done = bus.busctl("produce", *NO_WAIT, "t", stdin=lines(64 * MIB), check=False)
        assert done.returncode == 1 and "full" in done.stderr, done.stderr
        if restart:
            bus.kill()
        disk.fill()
        if restart:
            bus.start()
            bus.busctl("produce", *NO_WAIT, "t", stdin=lines(MIB), check=False)
        segment = bus.partition_dir("t") / f"{0:020}.log"
        assert segment.exists()
        bus.busctl("topic", *command)
        harness.until(lambda: not segment.exists(), "the deletion", detail=bus.busd.tail)
        topic = "other" if command[0] == "delete" else "t"
        harness.until(
            lambda: bus.busctl("produce", topic, stdin=lines(MIB // 2), check=False).returncode
            == 0,
            "writing to resume",
            detail=bus.busd.tail,
        )


@small_disk.needs("tmpfs")
def test_delete_records():
    """Topic delete-records -y t --before end frees a full tmpfs."""
    full_disk_is_freed("tmpfs", False, *DELETE_RECORDS)


@small_disk.needs("ext4")
def test_delete_records_after_restart():
    """Topic delete-records -y t --before end frees a full ext4 after a restart."""
    full_disk_is_freed("ext4", True, *DELETE_RECORDS)


@small_disk.needs("tmpfs")
def test_retention_after_restart():
    """Topic alter t -c retention.ms=1 frees a full tmpfs after a restart."""
    full_disk_is_freed("tmpfs", True, "alter", "t", "-c", "retention.ms=1")


@small_disk.needs("tmpfs")
def test_delete_topic():
    """Topic delete -y t frees a full tmpfs."""
    full_disk_is_freed("tmpfs", False, "delete", "-y", "t")


@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=small_disk.needs(kind)) for kind in ("tmpfs", "ext4")]
)
def test_full_disk_keeps_retention_bytes(kind):
    """A full {kind} keeps retention.bytes.

    An oversized segment stays, active or closed, until retention.bytes of newer data exist."""
    with bus_on_disk(kind, 256 * MIB) as (bus, disk):

        def fill_and_expect_no_deletion():
            disk.fill()
            done = bus.busctl("produce", *NO_WAIT, "t", stdin=lines(8 * MIB), check=False)
            assert done.returncode == 1 and "full" in done.stderr, done
            assert bus.partitions("t")[0]["start_offset"] == 0

        bus.busctl("topic", "create", "t", "-p", "1")
        for _ in range(12):
            bus.busctl("produce", "t", stdin=lines(MIB))
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=10m")
        fill_and_expect_no_deletion()
        disk.empty()
        harness.until(
            lambda: bus.busctl("produce", "t", stdin=lines(2 * MIB), check=False).returncode == 0,
            "writing to resume",
        )
        fill_and_expect_no_deletion()
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=1m")
        segment = bus.partition_dir("t") / f"{0:020}.log"
        harness.until(lambda: not segment.exists(), "the deletion", detail=bus.busd.tail)
        assert kept_records(bus, "t") > MIB // 1100
        harness.until(
            lambda: bus.busctl("produce", "t", stdin=lines(MIB // 2), check=False).returncode == 0,
            "writing to resume",
        )


@small_disk.needs("tmpfs")
def test_deletion_outlasts_other_metadata():
    """LMDB keeps space for administration.

    New topics cannot use up the space for lowering retention, revoking access and deleting."""
    with bus_on_disk("tmpfs", 16 * MIB, {"partitions.max": 200000}) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1")
        bus.busctl("produce", "t", stdin=lines(MIB))
        disk.fill()
        for number in range(10):
            done = bus.busctl("topic", "create", f"wide-{number}", "-p", "10000", check=False)
            if done.returncode != 0:
                break
        assert "No space" in done.stderr, done
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=8m")
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "t", "-o", "read")
        bus.busctl("user", "add", "anna", stdin="password\n")
        bus.busctl("user", "delete", "anna")
        bus.busctl("topic", "delete", "-y", "t")
        harness.until(lambda: free_bytes(disk) > MIB, "the space", detail=bus.busd.tail)
        assert "cannot delete the producer state" not in bus.busd.tail()


@small_disk.needs("tmpfs")
@pytest.mark.parametrize("acks", ["1", "all"])
def test_blocked_producer_resumes(acks):
    """A blocked producer resumes, acks={acks}.

    The producer has the segment mapped, which keeps its space allocated after the deletion."""
    with bus_on_disk("tmpfs", 96 * MIB) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1")
        bus.busctl("produce", "t", stdin="x\n")
        disk.fill()
        settings = (f"acks={acks}", "max.block.ms=50", "worker.size=20000", "worker.pause_us=1000")
        worker = bus.worker("produce", "t", 1, 0, *settings)
        worker.wait_for_line("^fail")
        end = bus.partitions("t")[0]["end_offset"]

        def resumed():
            # A small record may still fit after a deletion, and keep the segment alive.
            bus.busctl("topic", *DELETE_RECORDS)
            return bus.partitions("t")[0]["end_offset"] > end + 50

        harness.until(resumed, "writing to resume", detail=worker.tail)
        assert worker.stop() == 0, worker.tail()


@small_disk.needs("tmpfs")
@pytest.mark.parametrize("acks", ["1", "all"])
def test_retention_precedes_full(acks):
    """Retention precedes a full disk, acks={acks}.

    A producer gets no error although little more than retention.bytes is available to it."""
    with bus_on_disk("tmpfs", 37 * MIB) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1", "-c", "retention.bytes=26m")
        bus.busctl("produce", "--acks", acks, "t", stdin=lines(48 * MIB))
        assert kept_records(bus, "t") > 26 * MIB // 1100


@small_disk.needs("ext4")
def test_trickle_after_burst():
    """A trickle after a burst writes little.

    A few records for each flush do not cost a large folio each time."""
    with bus_on_disk("ext4", 600 * MIB, {"flush.interval.ms": 100}) as (bus, disk):
        device = os.stat(disk.path).st_dev
        counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        bus.busctl("topic", "create", "t", "-p", "1")
        bus.busctl("produce", "--acks", "1", "t", stdin=lines(24 * MIB))
        worker = bus.worker("produce", "t", 1, 0, "acks=1", "worker.pause_us=100000")
        worker.wait_for_lines("ack", 5)
        bus.run("sync", "-f", disk.path)
        before, acks = int(counters.read_text().split()[6]), worker.count("ack")
        worker.wait_for_lines("ack", 10)
        written = 512 * (int(counters.read_text().split()[6]) - before)
        assert written < (worker.count("ack") - acks) * MIB // 4, written
