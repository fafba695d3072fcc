# SPDX-License-Identifier: Apache-2.0
"""Whatever frees space works on a full disk: deleting keys, and cancelling or moving jobs."""

import contextlib
import ctypes
import itertools
import re
import struct
import subprocess
import sys
import time

import cluster
import harness
import pytest
import small_disk
from small_disk import allocated

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
sys.path.insert(0, str(harness.SOURCE / "tests/system/table"))
import table_client  # noqa: E402
from wire_client import batches, connection, fixture  # noqa: E402

MIB = 1 << 20
LIMIT, RESERVE = 16 * MIB, 2 * MIB
SETTINGS = {"offsets.topic.num.partitions": 1}
LIMITED = {**SETTINGS, "data.max.bytes": LIMIT}
VALUE = b"x" * 50_000


@pytest.fixture
def bus():
    with harness.Bus(settings=LIMITED) as limited:
        limited.start()
        yield limited


def send(bus, topic, keys, value, codec=batches.NONE):
    """Sends one batch as a Kafka client does. Returns false if there is no space for it."""
    batch = batches.build([(fixture.NOW, key.encode(), value, []) for key in keys], codec)
    with connection.Client(bus.socket) as client:
        request = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]
        response = client.call("Produce", 11, Acks=-1, TimeoutMs=60000, TopicData=request)

    row = response["Responses"][0]["PartitionResponses"][0]
    assert row["ErrorCode"] == 0 or "is full" in row["ErrorMessage"], row
    return row["ErrorCode"] == 0


def produce(bus, topic, keys, value, *options):
    """Works like send(), but with libbus, and in as many batches as that makes."""
    lines = "".join(f"{key}:{(value or b'').decode()}\n" for key in keys)
    done = bus.busctl("produce", "-Z", "-k", ":", *options, topic, stdin=lines, check=False)
    assert done.returncode == 0 or "is full" in done.stderr, done.stderr
    return done.returncode == 0


def fill(bus, topic, prefix="k" * 200, value=VALUE, size=LIMIT):
    """Sends `size` bytes with new keys, which must not fit. Returns the keys that the topic has."""
    keys = [f"{prefix}{i}" for i in range(size // (len(prefix) + len(value or b"")))]
    assert not produce(bus, topic, keys, value, "-Xdirect=never", "-Xbatch.size=65536")
    return bus.busctl("consume", "-e", "-f", "%k\\n", topic).stdout.split()


def expect_space(bus):
    """Waits until a new topic has taken a quarter of the disk."""
    bus.busctl("topic", "create", "other")
    for _ in range(LIMIT // 4 // (16 * len(VALUE))):
        harness.until(lambda: produce(bus, "other", ["k"], 16 * VALUE, "-Xdirect=never"), "space")


@small_disk.needs("ext4")
def test_direct_deletions_after_crash():
    """A direct writer empties a table that has filled its disk, key by key and after a crash."""
    with small_disk.bus_on_disk("ext4", 24 * MIB, SETTINGS) as (bus, _):
        bus.busctl("table", "create", "t")
        kept, *keys = fill(bus, "t", value=4 * VALUE, size=24 * MIB)
        bus.kill()
        bus.start()
        assert "table delete" in bus.busctl("health", check=False).stdout

        # The first keys do not exist, so no compaction can end the shortage during them.
        unknown = [f"{i:04000}" for i in range(100)]
        done = bus.busctl("table", "delete", "-Xbatch.size=128", "t", *unknown, *keys)
        assert done.stderr.count("records are waiting") < 30, "each key waits for the fallback"
        expect_space(bus)
        assert bus.busctl("table", "list", "-f", "%k", "t").stdout == kept


@small_disk.needs("tmpfs")
def test_other_program_takes_the_reserve():
    """A full table can be cleared after another program has taken the last free block."""
    with small_disk.bus_on_disk("tmpfs", 24 * MIB, SETTINGS) as (bus, disk):
        bus.busctl("table", "create", "t")
        keys = fill(bus, "t", "k" * 30, size=24 * MIB)
        disk.fill()

        assert send(bus, "t", keys, None)
        harness.until(lambda: allocated(bus.data) < 12 * MIB, "the compaction")


def test_lowered_limit(bus):
    """Keys can be deleted far above a lowered limit, also after a restart, but none can be set."""
    bus.busctl("config", "set", "data.max.bytes=64m")
    bus.busctl("table", "create", "t")
    keys = [f"{i:08000}" for i in range(48)]
    assert produce(bus, "t", keys, 10 * VALUE)
    bus.busctl("config", "set", f"data.max.bytes={LIMIT}")
    fill(bus, "t", size=LIMIT // 2)

    assert send(bus, "t", keys[:12], None)
    assert bus.stop() == 0
    bus.start()
    assert send(bus, "t", keys[12:], None)
    expect_space(bus)


def test_conditional_deletion(bus):
    """A conditional put fails cleanly on a full disk, and a conditional deletion works."""
    key = "k" * 100_000  # too large for the space that remains
    bus.busctl("table", "create", "t")
    bus.busctl("table", "add", "t", key)
    fill(bus, "t")

    puts = (bus.busctl("table", "add", "t", f"{key}{i}", check=False) for i in range(200))
    harness.expect_failure(next(done for done in puts if done.returncode), 1, "is full")
    bus.busctl("table", "delete", "--if-value", "1", "t", key)


def test_few_tombstones_free_space(bus):
    """A few compressed cancellations from before a restart free the space of their jobs."""
    bus.busctl("queue", "create", "jobs")
    bus.busctl("topic", "create", "jobs.later")
    ids = [f"{int(time.time() + 86400)}000/{i}" for i in range(22)]
    bus.busctl("config", "set", "data.max.bytes=1g")
    assert produce(bus, "jobs.later", ids, 10 * VALUE)
    bus.busctl("topic", "compact", "jobs.later")

    assert send(bus, "jobs.later", ids, None, batches.GZIP)
    bus.kill()
    bus.start()
    bus.busctl("config", "set", f"data.max.bytes={LIMIT}")
    expect_space(bus)


def start_with_clock(bus):
    """Starts busd, and returns a function that sets its wall clock two hours ahead."""
    path = bus.directory / "clock"
    path.write_bytes(bytes(8))
    extra = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(path)}
    bus.start(env=bus.environment(extra=extra))

    def advance():
        with open(path, "r+b") as file:
            file.write(struct.pack("=q", 7200))

    return advance


def test_due_jobs_drain():
    """A disk that is full of scheduled jobs drains when they are due. Each runs once."""
    with harness.Bus(settings=LIMITED) as bus:
        advance_clock = start_with_clock(bus)
        bus.busctl("queue", "create", "jobs")
        bus.busctl("topic", "create", "jobs.later")
        ids = fill(bus, "jobs.later", f"{int(time.time() + 3600)}000/")

        advance_clock()
        bus.busctl("work", "--print", "-c", len(ids), "jobs")
        expect_space(bus)
        assert bus.partitions("jobs")[0]["end_offset"] == len(ids)


def test_useless_tombstones_are_bounded(bus):
    """Tombstones that free nothing fail in the end, and leave space for dead letters. Deletions
    in a stream get no reserve, and a restart does not grant it again."""
    bus.busctl("queue", "create", "jobs", "-c", "share.delivery.count.limit=1")
    bus.busctl("produce", "jobs", stdin="x" * 100_000)
    bus.busctl("table", "create", "t")
    bus.busctl("topic", "create", "stream")
    fill(bus, "stream", "k" * 1000, None)

    keys = fill(bus, "t", "k" * 1000, None, 2 * RESERVE)
    bound = LIMIT - RESERVE * 5 // 8
    assert RESERVE // 8 < 1000 * len(keys)

    # A compaction may be running, and its copy of a segment takes more of the reserve.
    def is_within_bound():
        return allocated(bus.data) < bound

    harness.until(is_within_bound, "the use to be within the bound")
    bus.busctl("work", "-c", "1", "jobs", "--", "false", check=False)
    harness.until(lambda: bus.partitions("jobs.dead")[0]["end_offset"] == 1, "the dead letter")

    assert bus.stop() == 0
    bus.start()

    # The other logs may have returned preallocated space since the last rejection, so more
    # tombstones can fit. They must stay within the same bound, once a compaction has ended. One
    # of them is nearly as large as the tombstones' share of the reserve, which is 640 KiB.
    while send(bus, "t", [key := str(len(keys)).zfill(630_000)], None):
        keys.append(key)
        harness.until(is_within_bound, "the use to be within the bound")
    assert bus.busctl("consume", "-e", "-f", ".", "t").stdout == "." * len(keys)


def test_tombstones_wait_for_compaction(bus):
    """Tombstones that exceed their part of the reserve wait until compaction has made room."""
    bus.busctl("table", "create", "t")
    keys = fill(bus, "t", "k" * 10_000)
    assert produce(bus, "t", keys, None, "-Xbatch.size=200000")


@pytest.mark.parametrize("client", ["libbus", "busctl"])
def test_deletions_share_batches(bus, client):
    """Tombstones fit into the reserve although they would not in a batch each."""
    bus.busctl("table", "create", "t")
    bus.busctl("topic", "create", "stream")
    fill(bus, "stream")

    count = 20_000
    if client == "libbus":
        writer = table_client.Client(bus, harness.BUILD / "tests/system/table/table_client", "t")
        writer.call("delete_many", count)
        writer.close()
    else:
        bus.busctl("table", "delete", "t", *range(count))
    assert bus.partitions("t")[0]["end_offset"] == count


def test_expired_tombstones_go(bus):
    """Tombstones that fill the disk are removed when they expire, without another write."""
    bus.busctl("config", "set", "data.max.bytes=1g")
    bus.busctl("table", "create", "t", "-c", "delete.retention.ms=2000")
    assert produce(bus, "t", [f"{i:0500000}" for i in range(32)], None)
    bus.busctl("topic", "compact", "t")

    bus.busctl("config", "set", f"data.max.bytes={LIMIT}")
    expect_space(bus)


def test_trickle_is_not_compacted_each_time(bus):
    """While space stays short, the pauses between compactions for a few tombstones double."""
    bus.busctl("table", "create", "t")
    fill(bus, "t")
    bus.busctl("topic", "compact", "t")
    end_offset, start = bus.partitions("t")[0]["end_offset"], time.monotonic()

    def has_compacted_thrice(keys=itertools.count()):
        key = next(keys)
        assert key % 10 or send(bus, "t", [str(key)], None)
        offsets = re.findall(r"t-0: compacted up to offset (\d+)", bus.busd.err())
        return sum(int(offset) > end_offset for offset in offsets) >= 3

    # A slow host can only make this take longer.
    harness.until(has_compacted_thrice, "compactions")
    assert time.monotonic() - start >= 1 + 2


def test_useless_batches_are_not_compacted_each_time(bus):
    """The pauses also apply to larger batches of tombstones that are a small part of the log."""
    bus.busctl("table", "create", "t")
    fill(bus, "t")
    bus.busctl("topic", "compact", "t")

    start = time.monotonic()
    for key in "abc":
        assert send(bus, "t", [key * 40_000], None)
        line = f"t-0: compacted up to offset {bus.partitions('t')[0]['end_offset']} "
        harness.until(lambda: line in bus.busd.err(), "the compaction")

    # A slow host can only make this take longer.
    assert time.monotonic() - start >= 1 + 2


def test_cluster():
    """A table that has filled three brokers is emptied on all of them."""
    with cluster.Cluster(3, settings=LIMITED) as brokers:
        first = brokers.node(1)
        first.busctl("table", "create", "t")
        keys = fill(first, "t", "k" * 2000)

        # So large a batch does not fit into any space that the values have left.
        assert produce(first, "t", keys, None, "-Xbatch.size=400000", "--linger", "1000")
        for broker in brokers:
            broker.wait_problem("disk_space", present=False)
        brokers.wait_healthy()
        assert first.busctl("table", "list", "t").stdout == ""


@contextlib.contextmanager
def small_shared_memory():
    assert ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) == 0
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={LIMIT}", "shm", "/dev/shm"], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "-l", "/dev/shm"], check=True)


@small_disk.needs("tmpfs")
def test_table_in_memory():
    """In full shared memory, updates wait for a compaction, and keys can be deleted."""
    with small_shared_memory(), harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("table", "create", "t", "-c", "storage.type=memory")
        assert produce(bus, "t", ["k"] * (LIMIT // len(VALUE)), VALUE, "-Xdirect=never")
        keys = fill(bus, "t", "k" * 2000)

        assert send(bus, "t", keys[::2], None)
        harness.until(lambda: produce(bus, "t", keys[:40], VALUE), "space")
