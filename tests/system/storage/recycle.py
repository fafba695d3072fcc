# SPDX-License-Identifier: Apache-2.0
"""Memory topics recycle their segments, and readers pin what they hold.

SHMBUS_LAPS sets how often a reader is lapped; `make soak-long` asks for a million."""

import contextlib
import fcntl
import os
import select
import signal
import socket
import struct

import cluster
import harness
import kafka_wire as wire
import pytest

MIB = 1 << 20
LAPS = int(os.environ.get("SHMBUS_LAPS", "200"))
SANITIZED = harness.SANITIZED
OPEN_SEGMENT = 1001


def create(bus, topic, size="4m", *options):
    bus.busctl("topic", "create", topic, "-p", "1", "--memory", size, *options)


def recycler(bus, *arguments):
    program = harness.BUILD / "tests/system/storage/recycler"
    done = bus.run(program, bus.socket, *arguments, seconds=2 * harness.TIMEOUT_S + LAPS / 10)
    assert done.returncode == 0, (done, bus.busd.tail())
    return done.stdout


def directory(bus, topic):
    return bus.shm_directories()[0] / f"{topic}-0"


def files(bus, topic):
    """Returns the allocated bytes of each segment file, also of the retired ones, by inode."""
    with bus.paused():
        paths = [*directory(bus, topic).glob("*.log"), *directory(bus, topic).glob("retired-*")]
        return {path.stat().st_ino: path.stat().st_blocks * 512 for path in paths}


def memory(bus, topic):
    return sum(files(bus, topic).values())


def fill(bus, topic, *options, mib=6):
    """Appends lines of 50,000 bytes that start with their offsets."""
    first = bus.partitions(topic)[0]["end_offset"]
    lines = (f"{offset:<49999}\n" for offset in range(first, first + 21 * mib))
    # A batch of several lines would close its segment early.
    bus.busctl("produce", "-X", "batch.size=1000", *options, topic, stdin="".join(lines))

    def has_recycled():  # two closed segments of 20 lines remain, and the active one
        (bounds,) = bus.partitions(topic)
        return bounds["end_offset"] - bounds["start_offset"] <= 60

    harness.until(has_recycled, "the last roll to take effect")


def expect_readable(bus, topic):
    """Asserts that the log has what fill() appended, and at least two segments of it."""
    rows = bus.json("consume", "-e", topic)
    assert all(int(row["value"]) == row["offset"] for row in rows) and len(rows) >= 38, len(rows)
    assert rows[-1]["offset"] + 1 == bus.partitions(topic)[0]["end_offset"]


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as one:
        one.start()
        yield one


@pytest.mark.root
def test_revoked_reader(bus):
    """A revoked reader sees no new records in its files.

    A client keeps a closed segment open without a pin, and has never attached."""
    os.chmod(bus.directory, 0o755)
    known = bus.generations()
    create(bus, "secret")
    fill(bus, "secret")
    (control,) = set(bus.generations()) - set(known)
    offset = bus.partitions("secret")[0]["end_offset"] - 30
    body = b"\0" + bytes.fromhex(control[:32]) + struct.pack(">iiqqib", 0, 0, -1, offset, 1, 0)
    with socket.socket(socket.AF_UNIX) as client:
        with harness.as_user(harness.NOBODY):
            client.connect(str(bus.socket))
        client.sendall(wire.Client.frame(OPEN_SEGMENT, 0, body))
        _, (fd,), _, _ = socket.recv_fds(client, 4096, 1)
    with os.fdopen(fd, "rb") as segment:
        fcntl.fcntl(fd, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_UNLCK, 0, 0, 0, 0))
        before = segment.read()
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "secret", "-o", "read")
        bus.busd.wait_for_line("secret-0: direct access was revoked")
        fill(bus, "secret", mib=10)
        assert os.pread(fd, len(before), 0) == before


def test_bounded(bus):
    """Memory stays within the bound.

    The same four files serve for ever, for every kind of producer."""
    create(bus, "bounded")
    fill(bus, "bounded")
    first = harness.until(lambda: len(found := files(bus, "bounded")) == 4 and found, "the spare")
    for setting in ("direct=require", "exclusive=true", "direct=never"):
        fill(bus, "bounded", "-X", setting, mib=8)
        expect_readable(bus, "bounded")
        now = files(bus, "bounded")
        assert now.keys() == first.keys() and sum(now.values()) <= 4 * MIB, (first, now)


@pytest.mark.undelayed("each of its thousands of rolls renames a file")
def test_lapped_reader(bus):
    """A reader is lapped many times."""
    create(bus, "laps")
    recycler(bus, "laps", "laps", LAPS)
    harness.until(lambda: memory(bus, "laps") <= 4 * MIB, "the pinned files to be freed")


def test_held_record(bus):
    """A held record outlasts laps."""
    create(bus, "hold")
    recycler(bus, "hold", "hold", 0)


@pytest.mark.parametrize("mib", [1, 64])
def test_large_frames(bus, mib):
    """Frames of {mib} MiB cause no page faults after a lap."""
    if os.statvfs("/dev/shm").f_bavail * os.statvfs("/dev/shm").f_frsize < 20 * mib * MIB:
        pytest.skip("/dev/shm is too small")
    create(bus, "frames", 4 * (mib * MIB + 4096))
    first, *later = map(int, recycler(bus, "frames", "faults", mib * MIB).split())
    bus.busctl("topic", "delete", "frames")
    print(f"# faults in each lap: {first} {later}", flush=True)
    # The heap may still grow by a few pages. A single frame that is mapped again takes 256 faults.
    assert SANITIZED or (first > 0 and sum(later) < 8), (first, later)


def test_stopped_reader(bus):
    """A pin ends with its process.

    A stopped reader keeps its own segment and the next one, until it dies."""
    create(bus, "stopped")
    fill(bus, "stopped")
    last = bus.partitions("stopped")[0]["end_offset"] - 1
    reader = bus.worker("consume", "stopped", 0, 0, f"worker.from={last}")
    reader.wait_for_line(f" 0 {last}$")
    reader.signal(signal.SIGSTOP)
    reader.wait_stopped()
    fill(bus, "stopped", mib=10)
    harness.until(lambda: memory(bus, "stopped") > 4 * MIB, "a replacement")
    assert memory(bus, "stopped") <= 6 * MIB, files(bus, "stopped")
    reader.kill()
    harness.until(lambda: memory(bus, "stopped") <= 4 * MIB, "the pins to end")


def test_kafka_client(bus):
    """A Fetch response outlasts laps.

    A response is lapped while it waits in the socket, or partly still in busd."""
    create(bus, "kafka")
    fill(bus, "kafka")
    offset = bus.partitions("kafka")[0]["end_offset"] - 35
    with contextlib.ExitStack() as stack:
        waiting = []
        for max_bytes, receive_bytes in ((1, None), (MIB, 4096)):
            request = wire.fetch("kafka", offset, 0, max_bytes)
            with wire.Client(bus.kafka()[0]) as client:
                expected = client.request(wire.FETCH, 4, request).raw
            client = stack.enter_context(wire.Client(bus.kafka()[0], receive_bytes))
            client.send(wire.FETCH, 4, request)
            assert len(expected) > 50000 and select.select([client.socket], [], [], 60)[0]
            waiting.append((client, expected))
        fill(bus, "kafka", mib=10)
        for client, expected in waiting:
            assert client.receive().raw == expected


def test_log_tools(bus):
    """busctl log stops at the end of a recycled file.

    Old batches follow the end of the active segment."""
    create(bus, "tools")
    fill(bus, "tools")
    (bounds,) = bus.partitions("tools")
    harness.until(lambda: len(files(bus, "tools")) == 4, "the spare")
    with bus.paused():
        summary = bus.json("log", "verify", directory(bus, "tools"))[-1]
        batches = bus.json("log", "dump", directory(bus, "tools"))
    assert summary["damages"] == 0 and summary["records"] >= 38, summary
    assert batches[-1]["last_offset"] + 1 == bounds["end_offset"], batches[-1]


def restarted(bus, loses_control_page):
    """Recovery does not take the old batches after the end for new ones."""
    topic = f"restarted-{loses_control_page}"
    create(bus, topic)
    fill(bus, topic)
    end = bus.partitions(topic)[0]["end_offset"]
    bus.kill()
    for path in bus.objects():
        if loses_control_page and path.suffix == ".ctl":
            path.unlink()
    bus.start()
    assert bus.partitions(topic)[0]["end_offset"] == end, bus.busd.tail()
    expect_readable(bus, topic)
    fill(bus, topic)
    expect_readable(bus, topic)
    assert memory(bus, topic) <= 4 * MIB, files(bus, topic)


def test_busd_killed(bus):
    """busd is killed."""
    restarted(bus, False)


def test_control_page_lost(bus):
    """busd is killed, and the control page is lost."""
    restarted(bus, True)


def test_replicated():
    """Replicas recycle.

    Leader and followers recycle, and a follower that takes over has the same records."""
    with cluster.Cluster() as brokers:
        create(brokers.node(1), "t", "4m", "-r", "3")
        brokers.wait_isr("t", list(brokers))
        leader = brokers.leader("t")

        def all_recycle():
            """A replica that copies faster than it retires its segments has no file to reuse."""
            fill(leader, "t")
            return all((directory(broker, "t") / "recycled").exists() for broker in brokers)

        fill(leader, "t")
        brokers.until(all_recycle, "every replica to reuse a file")
        brokers.wait_isr("t", list(brokers))
        for broker in brokers:
            harness.until(lambda b=broker: memory(b, "t") <= 4 * MIB, "the bound")
        leader.kill()
        successor = brokers.leader("t", other_than=leader)
        expect_readable(successor, "t")
        leader.start()
        fill(successor, "t")
        brokers.wait_isr("t", list(brokers))
        expect_readable(leader, "t")
