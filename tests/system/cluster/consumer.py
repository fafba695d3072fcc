# SPDX-License-Identifier: Apache-2.0
"""Tests libbus's consumer in a cluster: reading in place on every in-sync replica and with Fetch
elsewhere, fail-overs, truncation, and a group with members on all brokers."""

import pathlib
import re
import signal
import struct

import cluster
import cluster_load
import group_member
import harness
import kafka_wire
import pytest
import web
import wire_member
from group_member import Member, mirror, poll_until, poll_until_error, send

SETTINGS = {
    **group_member.SETTINGS,
    **web.LISTENER,
    "leader.imbalance.check.interval.ms": 0,
    "socket.mode": "0666",
}
INCREMENTAL_ALTER_CONFIGS, RESOURCE_BROKER = 44, 4
FORMAT = "%o %T %k %s %h\\n"


def create(brokers, topic, replicas, *settings, partitions=1):
    """Creates a topic. Returns the leader of partition 0, its followers, and the other brokers."""
    options = [word for setting in settings for word in ("-c", setting)]
    brokers.node(1).busctl("topic", "create", topic, "-p", partitions, "-r", replicas, *options)
    brokers.wait_healthy()
    leader = brokers.leader(topic)
    holders = [brokers.node(node) for node in brokers.partition(topic)["replicas"]]
    return leader, [b for b in holders if b is not leader], brokers.others(*holders)


def set_max_lag(broker, milliseconds):
    body = struct.pack(">ib", 1, RESOURCE_BROKER) + kafka_wire.text("") + struct.pack(">i", 1)
    body += kafka_wire.text("replica.lag.time.max.ms") + b"\0" + kafka_wire.text(str(milliseconds))
    with kafka_wire.Client(str(broker.socket)) as client:
        response = client.request(INCREMENTAL_ALTER_CONFIGS, 0, body + b"\0")
    assert struct.unpack_from(">h", response.raw, 12) == (0,), response.raw


def assigned(broker, topic, *settings, offset=0):
    member = Member(broker, *settings)
    member.do(f"assign {topic} 0 {offset}")
    return member


def is_in_place(member, broker, topic):
    """Returns true if the member has mapped a segment of the broker's replica."""
    maps = pathlib.Path(f"/proc/{member.process.popen.pid}/maps").read_text()
    return f"{broker.partition_dir(topic)}/" in maps


def poll_until_in_place(member, broker, topic):
    poll_until(lambda: is_in_place(member, broker, topic), member)


def expect_offsets(offsets, *members):
    """Polls until each member has read exactly these offsets since the last call."""
    poll_until(lambda: all(len(member.read) >= len(offsets) for member in members), *members)
    for member in members:
        assert [offset for _, _, offset in member.read] == list(offsets), member.read
        member.read.clear()


def end(*members):
    for member in members:
        member.end()


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def test_unknown_partition(brokers):
    """A partition that the coordinator does not know counts as added only while the group has a
    classic member, which may have it from newer metadata."""
    leader, _, _ = create(brokers, "small", 1)
    leader.busctl("group", "reset", "--execute", "early", "small", "--to", "end")
    node = cluster_load.call(leader, "FindCoordinator", 0, Key="early")["NodeId"]
    coordinator = brokers.node(node)

    member = wire_member.Member(coordinator, "classic", "early", "small")
    member.start_join()
    assert member.read_join()[0] == 0
    member.send_sync({member.id: "all"})
    assert member.read_sync() == 0 and member.committed(1) == 0

    left = cluster_load.call(coordinator, "LeaveGroup", 0, GroupId="early", MemberId=member.id)
    assert left["ErrorCode"] == 0 and member.committed(1) == -1


def test_same_records(brokers):
    """Every broker returns the same records, in place or by Fetch."""
    leader, (follower,), (other,) = create(brokers, "same", 2, "segment.bytes=1048576")
    lines = [f"key{n}:{n:0600d}\n" for n in range(5000)]
    for first, codec in zip(range(0, 5000, 1000), ("none", "zstd", "none", "lz4", "none")):
        options = ("-k", ":", "-H", f"codec={codec}", "--compression", codec)
        leader.busctl("produce", "same", *options, stdin="".join(lines[first : first + 1000]))

    def consume(broker, *options, topic="same"):
        return broker.busctl("consume", topic, "-e", "-f", FORMAT, *options).stdout.splitlines()

    records = consume(leader)
    assert [":".join(record.split()[2:4]) + "\n" for record in records] == lines
    since = ("-o", "@" + records[3000].split()[1])
    for broker in (follower, other):
        assert consume(broker) == records, broker
        assert consume(broker, "--durable", "-X", "max.partition.fetch.bytes=1") == records
        assert consume(broker, "-o", "1500:2500") == records[1500:2500], broker
        assert consume(broker, "-o", "-3") == records[-3:], broker
        assert consume(broker, *since) == consume(leader, *since), broker
    other.busctl("replay", "same", "--into", "copy", "--create", "-s", "max", "--keep-timestamps")
    assert consume(other, topic="copy") == records
    for broker in brokers:
        member = assigned(broker, "same", offset=4999)
        expect_offsets([4999], member)
        assert is_in_place(member, broker, "same") == (broker is not other), broker
        path = "broker" if broker is other else "direct"
        (line,) = member.do("path same 0")
        assert line.startswith(f"path {path} ") or (broker is other and "mirror" in line), line
        assert member.counters()[f"{path}_records"] == 1
        assert member.offset("end same 0") == 5000
        member.end()


def test_deleted_topic(brokers):
    """Every broker reports a topic that was deleted and recreated."""
    leader, _, _ = create(brokers, "deleted", 2)
    members = [assigned(broker, "deleted", "group.id=deleted") for broker in brokers]
    send(leader, "deleted", 1)
    expect_offsets([0], *members)
    leader.busctl("topic", "delete", "-y", "deleted")
    leader.busctl("topic", "create", "deleted", "-r", 2)
    send(leader, "deleted", 3)
    for broker, member in zip(brokers, members):
        # An administrative request leaves the broker's metadata up to date.
        broker.busctl("topic", "alter", "deleted", "-c", "retention.ms=3600000")
        member.do("async")
        member.do("commit")  # also waits for the asynchronous one
        assert member.offset("committed deleted 0") == -1, broker
        poll_until_error(member, "UNKNOWN_TOPIC_OR_PARTITION", "deleted")
        assert not member.read
    end(*members)


def test_fetching_consumer_reports_reset(brokers):
    """A fetching consumer reports a reset."""
    leader, _, (other, _) = create(brokers, "cut", 1)
    send(leader, "cut", 5)
    leader.busctl("topic", "delete-records", "-y", "--before", "offset", "4", "cut")
    member = assigned(other, "cut", offset=1)
    member.do("verbose")
    assert member.do("poll -1") == ["reset cut 0 1 4", "read cut 0 4"]
    assert "cut-0: fetching from the leader: the local broker has no" in member.process.err()
    member.end()


def rejected_fetches(broker):
    pattern = r'(?m)^shmbus_request_errors_total\S*"Fetch"\S*"OFFSET_OUT_OF_RANGE"\S* (\d+)'
    return sum(map(int, re.findall(pattern, web.get(broker, "/metrics").text)))


def test_overtaken_consumer(brokers):
    """An overtaken consumer gets the oldest record in the same response, so that a fast writer
    cannot starve it. With auto.offset.reset=none or latest, the leader leaves the reset to it."""
    leader, _, (other, _) = create(brokers, "passed", 1)

    def delete_before(offset):
        leader.busctl("topic", "delete-records", "-y", "--before", "offset", offset, "passed")

    send(leader, "passed", 10)
    delete_before(4)
    before = rejected_fetches(leader)
    member = assigned(other, "passed", offset=1)
    expect_offsets(range(4, 10), member)
    viewer = assigned(other, "passed", "consume.mode=latest", offset=1)
    expect_offsets([9], viewer)
    assert member.counters()["skipped_records"] == 3 and rejected_fetches(leader) == before
    viewer.end()

    strict = assigned(other, "passed", "auto.offset.reset=none", offset=4)
    strict.do("seek passed 0 1")
    poll_until_error(strict, "OFFSET_OUT_OF_RANGE")
    assert strict.offset("position passed 0") == 1 and rejected_fetches(leader) > before
    newest = assigned(other, "passed", "auto.offset.reset=latest", offset=1)
    poll_until(lambda: newest.offset("position passed 0") == 10, newest)
    assert not newest.read

    # No record follows this gap, and the epoch of the consumer's last record ends within it.
    member.do("pause passed 0")
    leader.kill()
    leader.start()
    brokers.wait_healthy()
    send(leader, "passed", 5)
    delete_before(15)
    member.do("resume passed 0")
    poll_until(lambda: member.offset("position passed 0") == 15, member)
    viewer = assigned(other, "passed", "consume.mode=latest", offset=1)
    poll_until(lambda: viewer.counters()["offset_resets"] == 1, viewer)
    send(leader, "passed", 1)
    expect_offsets([15], member, viewer)
    counters = member.counters()
    assert (counters["offset_resets"], counters["skipped_records"]) == (2, 8)
    end(member, strict, newest, viewer)


def test_killed_members(brokers):
    """A killed member on any broker is removed at once.

    Two of the three members reach the coordinator through a tunnel."""
    settings = ("group.id=dying", "session.timeout.ms=1800000")
    members = [group_member.subscribed(b, *settings, topics="^dying") for b in brokers]
    create(brokers, "dying", 2, partitions=3)
    poll_until(lambda: all(len(member.owned) == 1 for member in members), *members)
    while members:
        members.pop().process.kill()
        poll_until(lambda: not members or sum(len(m.owned) for m in members) == 3, *members)
    describe = ("group", "describe", "dying")
    brokers.until(lambda: brokers.node(1).json(*describe)[0]["state"] == "Empty", "an empty group")


def test_restart_of_everything(brokers):
    """After a restart of all brokers, only live members stay.

    Each broker has a member that ends while the cluster is down, and one that does not."""
    create(brokers, "restart", 3, partitions=6)
    settings = "group.id=restart", "session.timeout.ms=1800000"
    members = [group_member.subscribed(b, *settings, topics="restart") for b in [*brokers] * 2]
    poll_until(lambda: all(len(member.owned) == 1 for member in members), *members)

    ended, survivors = members[:3], members[3:]
    for broker in brokers:
        broker.busd.signal(signal.SIGSTOP)
    for broker in brokers:
        broker.kill()
    for member in ended:
        member.process.kill()
    for broker in brokers:
        broker.start()

    poll_until(lambda: all(len(member.owned) == 2 for member in survivors), *survivors)
    for member in survivors:
        assert member.counters()["lost_partitions"] == 0, member.events
        member.end()
    brokers.wait_healthy()


@pytest.mark.root
def test_revoked_access(brokers):
    """A consumer on any broker loses its access."""
    leader, _, _ = create(brokers, "secret", 2, "access.read=*")
    readers = []
    for broker in brokers:
        command = [broker.program("busctl"), "--socket", broker.socket, "consume", "secret"]
        env = harness.without_leak_check(broker.environment())
        readers.append(broker.spawn(command, "reader", env=env, preexec=harness.drop_root))
    send(leader, "secret", 1)
    for reader in readers:
        reader.wait_for_line("^0$")
    leader.busctl("topic", "alter", "secret", "-c", "access.read=self")
    for reader in readers:
        assert reader.wait() != 0 and "access.read" in reader.err(), reader.tail()


def test_killed_leader(brokers):
    """Consumers continue when the leader is killed."""
    leader, (follower,), (other,) = create(brokers, "killed", 2)
    members = {broker: assigned(broker, "killed", "auto.offset.reset=none") for broker in brokers}
    send(leader, "killed", 5)
    expect_offsets(range(5), *members.values())
    poll_until_in_place(members[leader], leader, "killed")
    leader.kill()
    members[leader].do("seek killed 0 2")
    expect_offsets(range(2, 5), members[leader])
    brokers.leader("killed", other_than=leader)
    send(other, "killed", 5)
    expect_offsets(range(5, 10), members[follower], members[other])
    leader.start()
    expect_offsets(range(5, 10), members[leader])
    brokers.wait_healthy()
    send(other, "killed", 1)
    expect_offsets([10], *members.values())
    poll_until_in_place(members[leader], leader, "killed")
    end(*members.values())


def test_stalled_follower(brokers):
    """A consumer leaves a stalled follower, and returns."""
    leader, (follower,), _ = create(brokers, "stalled", 2)
    is_full = follower.directory / "full"
    follower.stop()
    fault = "before:pwrite@/stalled-0/:1+:ENOSPC"
    follower.start(env=follower.environment(fault=fault, when=is_full))
    brokers.wait_healthy()
    send(leader, "stalled", 5)
    member = assigned(follower, "stalled", "auto.offset.reset=none")
    expect_offsets(range(5), member)
    poll_until_in_place(member, follower, "stalled")
    is_full.touch()
    set_max_lag(leader, 300)
    send(leader, "stalled", 5)
    set_max_lag(leader, 10000)
    expect_offsets(range(5, 10), member)
    assert not is_in_place(member, follower, "stalled")
    late = assigned(follower, "stalled", "auto.offset.reset=none", offset=8)
    expect_offsets([8, 9], late)
    is_full.unlink()
    poll_until_in_place(member, follower, "stalled")
    send(leader, "stalled", 1)
    expect_offsets([10], member, late)
    end(member, late)


def test_mirror_stops_at_high_watermark(brokers):
    """A mirror stops at the high watermark."""
    leader, (follower,), (other,) = create(brokers, "mirrored", 2)
    member = assigned(other, "mirrored", "auto.offset.reset=none")
    count = mirror(leader, "mirrored", member)
    member.read.clear()
    follower.busd.popen.send_signal(signal.SIGSTOP)
    try:
        leader.busctl("produce", "mirrored", "-X", "acks=1", stdin="0\n")
        member.do("poll 300")
        assert not member.read or member.offset("end mirrored 0") > count
    finally:
        follower.busd.popen.send_signal(signal.SIGCONT)
    expect_offsets([count], member)
    leader.kill()
    brokers.leader("mirrored", other_than=leader)
    end_offset = mirror(follower, "mirrored", member)
    expect_offsets(range(count + 1, end_offset), member)
    leader.start()
    brokers.wait_healthy()
    member.end()


def test_unclean_election(brokers):
    """Consumers detect the truncation by an unclean election.

    Offsets 3 to 7 are read and then lost. The new leader writes other records up to 12."""
    settings = ("unclean.leader.election.enable=true", "min.insync.replicas=1")
    leader, (follower,), (other,) = create(brokers, "unclean", 2, *settings)
    send(leader, "unclean", 3)
    follower.kill()
    brokers.wait_isr("unclean", [leader])
    send(leader, "unclean", 5)
    rewinding = [assigned(broker, "unclean") for broker in (leader, other)]
    strict = [assigned(broker, "unclean", "auto.offset.reset=none") for broker in (leader, other)]
    committer = assigned(other, "unclean", "group.id=unclean")
    expect_offsets(range(8), committer, *rewinding, *strict)
    committer.do("commit")
    poll_until(lambda: "mirror" in committer.do("path unclean 0")[0], committer)
    leader.kill()
    follower.start()
    brokers.leader("unclean", other_than=leader)
    send(follower, "unclean", 10)
    leader.start()
    brokers.wait_healthy()
    expect_offsets(range(3, 13), *rewinding)
    assert [member.counters()["offset_resets"] for member in rewinding] == [1, 1]
    for member in strict:
        poll_until_error(member, "OFFSET_OUT_OF_RANGE", "truncated at offset 3")
        member.do("seek unclean 0 3")
    expect_offsets(range(3, 13), *strict)
    assert committer.offset("committed unclean 0") == 3
    successor = group_member.subscribed(follower, "group.id=unclean", topics="unclean")
    expect_offsets(range(3, 13), successor)
    end(committer, successor, *rewinding, *strict)


def test_group_on_all_brokers(brokers):
    """A group on three brokers survives the loss of each.

    Each broker is killed in turn, so one of the rounds moves the coordinator."""
    create(brokers, "shared", 2, partitions=3)
    members = {broker: group_member.subscribed(broker, topics="shared") for broker in brokers}
    poll_until(lambda: all(len(m.owned) == 1 for m in members.values()), *members.values())
    poll_until(lambda: len({m.epoch() for m in members.values()}) == 1, *members.values())
    epoch = members[brokers.node(1)].epoch()
    for offset, victim in enumerate(brokers):
        for partition in range(3):
            send(victim, "shared", 1, partition)
        expect_offsets([offset], *members.values())
        first, second = (members[broker] for broker in brokers.others(victim))
        victim.kill()
        first.do("async")
        second.do("commit")
        group_member.poll_until_event(first, "stored")
        assert first.events.pop() == "stored 1 NONE", first.events
        for member in (first, second):
            (partition,) = member.partitions("shared")
            assert member.offset(f"committed shared {partition}") == offset + 1
        victim.start()
        brokers.wait_healthy()
    for member in members.values():
        member.do("commit")
        assert member.epoch() == epoch, member.events
    leaver, *others = members.values()
    leaver.end()
    poll_until(lambda: sum(len(member.owned) for member in others) == 3, *others)
    assert [start for member in others for start in member.owned.values() if start] == [3]
    end(*others)
