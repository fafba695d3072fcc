# SPDX-License-Identifier: Apache-2.0
"""Tests mirrors: consumers on a broker without a replica read the newest records in place.
consumer.py has the cases that need a replicated partition."""

import contextlib
import os
import pathlib
import stat
import struct

import cluster
import group_member
import harness
import kafka_wire
import pytest
from group_member import Member, mirror, poll_until, poll_until_error, send

MIRROR_BYTES = 1 << 20
SETTINGS = {"cluster.auto.rebalance": "false", "mirror.bytes": MIRROR_BYTES, "socket.mode": "0666"}
ATTACH_PARTITION, INVALID_REQUEST = 1000, 42


def create(leader, other, topic, *settings):
    leader.busctl("topic", "create", topic, "-r", 1, *(w for s in settings for w in ("-c", s)))
    other.busctl("topic", "alter", topic, "-c", "retention.ms=3600000")  # waits for the metadata


def assigned(broker, topic, *settings, **options):
    member = Member(broker, "auto.offset.reset=none", *settings, **options)
    member.do(f"assign {topic} 0 0")
    return member


def segment_fds(broker):
    """Returns busd's descriptors of segments. Those of dropped segments are read-only."""
    found = []
    for fd in pathlib.Path(f"/proc/{broker.busd.popen.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if "shmbus-mirror" in os.readlink(fd):
                found.append((fd, fd.stat(), fd.lstat().st_mode & stat.S_IWUSR))
    return found


def segments(broker):
    """Returns the sizes of the segments of all mirrors."""
    return [status.st_size for _, status, is_current in segment_fds(broker) if is_current]


def wait_gone(broker):
    harness.until(lambda: not segments(broker), "the end of the mirrors")


def expect(count, *members):
    """Polls until each member has read the first `count` records, once and in order."""
    poll_until(lambda: all(len(member.read) >= count for member in members), *members)
    for member in members:
        assert [offset for _, _, offset in member.read] == list(range(count)), member.read


def send_large(leader, topic, count, size):
    """Sends records that exceed batch.size, so that each is a batch."""
    leader.busctl("produce", topic, stdin=("x" * size + "\n") * count)


def end(broker, *members):
    for member in members:
        member.end()
    wait_gone(broker)


def test_one_transfer():
    """Ten consumers cost one transfer, and the leader needs no request for each record."""
    with cluster.Cluster(2, hosts=True, settings=SETTINGS) as (leader, other):
        create(leader, other, "shared")
        members = [assigned(other, "shared") for _ in range(10)]
        count = mirror(leader, "shared", *members)
        fetched = [member.counters()["broker_records"] for member in members]
        before = other.received_bytes()
        send_large(leader, "shared", 6, 100000)
        expect(count + 6, *members)
        assert 600000 < other.received_bytes() - before < 2 * 600000
        assert [member.counters()["broker_records"] for member in members] == fetched

        # An attempt fails if the request happens to expire meanwhile.
        def sends_to_stopped_broker():
            mirror(leader, "shared", members[0])
            with other.paused():
                before = other.received_bytes()
                for _ in range(3):
                    send_large(leader, "shared", 1, 15000)
                return other.received_bytes() - before > 2 * 15000

        harness.until(sends_to_stopped_broker, "several responses to one request")
        expect(mirror(leader, "shared", members[0]), members[0])


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(2, settings={**group_member.SETTINGS, **SETTINGS}) as shared:
        yield shared


def test_same_records(brokers):
    """A mirror has the leader's records, and ends with its reader."""
    leader, other = brokers
    create(leader, other, "same")
    options = ("consume", "same", "-f", "%o %T %k %s %h\\n")
    command = [other.program("busctl"), "--socket", other.socket, *options]
    reader = other.spawn(command, "reader", env=other.environment())
    maps = pathlib.Path(f"/proc/{reader.popen.pid}/maps")
    harness.until(lambda: send(leader, "same", 1) or "shmbus-mirror" in maps.read_text(), "mirror")
    for codec in ("none", "zstd", "none", "lz4", "none"):
        lines = "".join(f"key{n}:{n:0600d}\n" for n in range(700))
        flags = ("-k", ":", "-H", f"codec={codec}", "--compression", codec)
        leader.busctl("produce", "same", *flags, "-X", "batch.size=16384", stdin=lines)
        records = leader.busctl(*options, "-e").stdout.splitlines()
        reader.until(lambda p, n=len(records): len(p.lines()) >= n, "all records")
    assert [line.rstrip("\n") for line in reader.lines()] == records
    assert "shmbus-mirror" in maps.read_text()
    reader.kill()
    wait_gone(other)


def test_slow_reader(brokers):
    """What a mirror does not hold is fetched."""
    leader, other = brokers
    create(leader, other, "slow")
    fast, slow = assigned(other, "slow"), assigned(other, "slow")
    count = mirror(leader, "slow", fast, slow)
    fetched = [member.counters()["broker_records"] for member in (fast, slow)]
    for _ in range(6):
        send_large(leader, "slow", 5, 100000)
        count += 5
        expect(count, fast)
    harness.until(lambda: sum(segments(other)) == MIRROR_BYTES, "a full mirror")
    expect(count, slow)
    assert fast.counters()["broker_records"] == fetched[0]
    assert slow.counters()["broker_records"] > fetched[1]
    count = mirror(leader, "slow", fast, slow)
    assert fast.offset("end slow 0") == count
    for offset, first in ((count - 4, count - 4), (-2, 0)):  # in the mirror; the beginning
        fast.read.clear()
        fast.do(f"seek slow 0 {offset}")
        poll_until(lambda first=first: len(fast.read) >= count - first, fast)
        assert [offset for _, _, offset in fast.read] == list(range(first, count))
        assert (fast.counters()["broker_records"] == fetched[0]) == (first > 0)
    send_large(leader, "slow", 1, MIRROR_BYTES // 2)
    expect(count + 1, fast, slow)
    mirror(leader, "slow", fast, slow)
    end(other, fast, slow)


def test_limits(brokers):
    """mirrors.max and durable reads fall back to Fetch."""
    leader, other = brokers
    for topic in ("first", "second"):
        create(leader, other, topic)
    other.busctl("config", "set", "mirrors.max=1")
    first, second = assigned(other, "first"), assigned(other, "second")
    durable = assigned(other, "first", "isolation.level=read_durable")
    count = mirror(leader, "first", first)
    send(leader, "second", 1)
    for member, topic, records in ((second, "second", 1), (durable, "first", count)):
        expect(records, member)
        member.do("poll 10")
        assert member.do(f"path {topic} 0")[0].startswith("path broker ")
    first.do("close")
    mirror(leader, "second", second)
    other.busctl("config", "unset", "mirrors.max")
    end(other, first, second, durable)


def test_held_segments(brokers):
    """Readers cannot keep dropped segments without bound.

    A reader keeps the descriptor of every segment. With mirrors.max=1, the limit is 20."""
    leader, other = brokers
    create(leader, other, "held")
    other.busctl("config", "set", "mirrors.max=1")
    member = assigned(other, "held")
    count = mirror(leader, "held", member)
    held = {}
    for _ in range(30):
        for fd, status, is_current in segment_fds(other):
            if is_current and status.st_ino not in held:
                with contextlib.suppress(FileNotFoundError):  # the mirror may be ending
                    held[status.st_ino] = fd.open("rb")
        send_large(leader, "held", 1, MIRROR_BYTES // 5)
        count += 1
        expect(count, member)
    assert 20 <= len(held) <= 24, len(held)
    other.wait_problem("limits")
    held.clear()
    other.wait_problem("limits", present=False)
    mirror(leader, "held", member)
    end(other, member)
    harness.until(lambda: not segment_fds(other), "the release of the dropped segments")
    other.busctl("config", "unset", "mirrors.max")


def test_rejected_position(brokers):
    """A mirror ends if the leader rejects its position."""
    leader, other = brokers
    create(leader, other, "position")
    send(leader, "position", 2)

    def attach(client, offset, epoch):
        body = b"\0\x09position" + struct.pack(">ibi", 0, 1, 1)
        body += struct.pack(">BBBiBBq", 3, 0, 4, epoch, 1, 8, offset)
        body += bytes([20, 1, 1])  # ChecksCaller
        return struct.unpack_from(">h", client.request(ATTACH_PARTITION, 0, body).raw, 5)[0]

    with kafka_wire.Client(str(other.socket)) as client:
        for offset, epoch in ((2, 99), (3, -1)):
            assert attach(client, offset, epoch) == 0
            wait_gone(other)
        assert attach(client, 2**63 - 1, -1) == INVALID_REQUEST
        assert attach(client, 2, -1) == 0 and segments(other)
    wait_gone(other)


@pytest.mark.root
def test_revoked_access(brokers):
    """A reader of a mirror loses its access."""
    leader, other = brokers
    other.directory.chmod(0o755)
    create(leader, other, "secret", "access.read=*")
    env = harness.without_leak_check(other.environment())
    owner = assigned(other, "secret")
    guest = assigned(other, "secret", env=env, preexec=harness.drop_root)
    count = mirror(leader, "secret", owner, guest)
    other.busctl("topic", "alter", "secret", "-c", "access.read=self")
    mirror(leader, "secret", owner)
    send(leader, "secret", 1)
    poll_until_error(guest, "TOPIC_AUTHORIZATION_FAILED")
    assert len(guest.read) == count
    end(other, owner, guest)


def test_deletions(brokers):
    """A mirror follows deletions of records and of the topic."""
    leader, other = brokers
    create(leader, other, "deleted")
    member = assigned(other, "deleted")
    count = mirror(leader, "deleted", member)
    send(leader, "deleted", 2)
    expect(count + 2, member)
    leader.busctl("topic", "delete-records", "-y", "--before", "offset", count + 1, "deleted")

    def is_out_of_range():
        member.do(f"seek deleted 0 {count}")
        return member.request("poll 100")[-1].startswith("= OFFSET_OUT_OF_RANGE")

    harness.until(is_out_of_range, "the new log start offset")
    member.do(f"seek deleted 0 {count + 2}")
    mirror(leader, "deleted", member)
    leader.busctl("topic", "delete", "-y", "deleted")
    poll_until_error(member, "UNKNOWN_TOPIC_OR_PARTITION", "deleted")
    wait_gone(other)
    member.end()


def test_restarts(brokers):
    """Readers survive restarts, and move to a new replica."""
    leader, other = brokers
    create(leader, other, "restarted")
    member = assigned(other, "restarted")
    count = mirror(leader, "restarted", member)
    for victim in (leader, other):
        victim.kill()
        victim.start()
        brokers.wait_healthy()
        send(leader, "restarted", 1)
        expect(count + 1, member)
        count = mirror(leader, "restarted", member)
    other.busctl("topic", "alter", "restarted", "-r", 2)
    brokers.wait_isr("restarted", [leader, other])
    wait_gone(other)
    send(leader, "restarted", 1)
    expect(count + 1, member)
    poll_until(lambda: "the log of the local" in member.do("path restarted 0")[0], member)
    member.end()
