# SPDX-License-Identifier: Apache-2.0
"""Tests `group reset --live`. Each case has a topic and a group of the same name.

tests/interop/kafka_clients.py resets Kafka clients, and tests/system/fault/commit_order.py a group
in a cluster."""

import struct
import sys

import group_member
import harness
import pytest
import wire_member
from group_member import create_topic, poll_until, send, subscribed
from harness import expect_failure

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_MEMBER_ID, STALE_MEMBER_EPOCH = 3, 25, 113
STATE_WRITE = "before:pwrite@/topics/__consumer_offsets:1+:ENOSPC"

bus = harness.Bus(settings={**group_member.SETTINGS, "listeners": "127.0.0.1:0"})


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start(env=bus.environment(fault=STATE_WRITE, when=bus.directory / "armed"))
        yield


def reset_command(group, partitions, offset):
    return "group", "reset", group, partitions, "--to", "offset", offset, "--live", "--execute"


def reset(group, partitions, offset, **options):
    return bus.busctl(*reset_command(group, partitions, offset), **options)


def describe(group):
    return bus.json("group", "describe", "--members", group)[0]


def committed(group):
    return [row["committed"] for row in describe(group)["partitions"]]


def member_ids(group):
    return {member["member"] for member in describe(group)["members"]}


def start_reader(name, *settings):
    """Returns a member that has read the five records of a new topic, and has committed two."""
    create_topic(bus, name, records=5)
    member = subscribed(bus, f"group.id={name}", *settings, topics=name)
    poll_until(lambda: len(member.read) == 5, member)
    member.do(f"commit {name} 0 2")
    return member


def commit_live(client, group, partition):
    """Sends the request of a live reset to offset 0, and returns its error code."""
    topics = [{"Name": group, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": 0}]}]
    request = {"GroupId": group, "GenerationIdOrMemberEpoch": -1, "RemovesOwners": True}
    return txn.errors(client.call("OffsetCommit", 8, Topics=topics, **request))[0]


def test_only_the_owner():
    """The owner continues at the new offset, and the other member keeps its partition."""
    create_topic(bus, "pair", partitions=2)
    members = [subscribed(bus, "group.id=pair", topics="pair") for _ in range(2)]
    poll_until(lambda: [len(member.owned) for member in members] == [1, 1], *members)
    owner, other = sorted(members, key=lambda member: member.partitions("pair"))
    for partition in 0, 1:
        send(bus, "pair", 5, partition)
    poll_until(lambda: len(owner.read) == len(other.read) == 5, *members)
    events = [*other.events]

    reset("pair", "pair:0", 3)
    owner.expect_error("commit", "UNKNOWN_MEMBER_ID")
    poll_until(lambda: len(owner.read) + len(other.read) >= 12, *members)
    assert owner.read[5:] + other.read[5:] == [("pair", 0, 3), ("pair", 0, 4)]
    assert not any(event.startswith("lost") for event in other.events[len(events) :])
    assert "group pair: removed 1 member, to continue" in bus.busd.err()


@pytest.mark.parametrize("setting", ["enable.auto.commit=true", "group.instance.id=one"])
def test_skip(setting):
    """A member with {setting} skips records that it has not received yet."""
    name = setting.partition("=")[0]
    member = start_reader(name, setting)
    send(bus, name, 3)

    reset(name, name, 7)
    poll_until(lambda: member.events[-1] == f"assigned {name} 0 7", member)
    poll_until(lambda: member.read[-1] == (name, 0, 7), member)


def test_late_commit():
    """A commit from before a reset is rejected, also once its member has joined again."""
    create_topic(bus, "late", records=5)
    member = {"GroupId": "late", "MemberId": "m"}
    topics = [{"Name": "late", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    with connection.Client(bus.kafka()[0], transport="tcp") as client:

        def join():
            request = {"SubscribedTopicNames": ["late"], "TopicPartitions": [], **member}
            response = client.call("ConsumerGroupHeartbeat", 1, RebalanceTimeoutMs=60000, **request)
            return response["ErrorCode"] == 0 and response["MemberEpoch"]

        def commit(epoch):
            request = {"GenerationIdOrMemberEpoch": epoch, "Topics": topics, **member}
            return txn.errors(client.call("OffsetCommit", 9, **request))[0]

        old_epoch = harness.until(join, "the join")
        reset("late", "late", 3)
        assert commit(old_epoch) == UNKNOWN_MEMBER_ID
        new_epoch = join()
        assert (commit(old_epoch), committed("late")) == (STALE_MEMBER_EPOCH, [3])
        assert (commit(new_epoch), committed("late")) == (0, [1])


def test_rejected():
    """Nothing changes without --live or --execute, over TCP, or for a missing partition."""
    start_reader("kept")
    before = member_ids("kept")

    done = bus.busctl("group", "reset", "kept", "--to", "end", "--execute", check=False)
    expect_failure(done, 1, "has 1 member", "or add --live")
    assert "dry run" in bus.busctl("group", "reset", "kept", "--to", "end", "--live").stderr
    with connection.Client(bus.kafka()[0], transport="tcp") as client:
        assert commit_live(client, "kept", 0) == UNKNOWN_MEMBER_ID
    with connection.Client(bus.socket) as client:
        assert commit_live(client, "kept", 1) == UNKNOWN_TOPIC_OR_PARTITION
    assert (member_ids("kept"), committed("kept")) == (before, [2])


@pytest.mark.root
def test_other_user():
    """A user that may not use the group cannot reset it."""
    start_reader("private")
    before = member_ids("private")
    bus.busctl("acl", "add", "-x", "nobody", "--group", "private", "-o", "describe")

    command = bus.program("busctl"), "--socket", bus.socket, *reset_command("private", "private", 0)
    env = harness.without_leak_check(bus.environment())
    expect_failure(bus.run(*command, env=env, preexec=harness.drop_root), 1, "not authorized")
    assert (member_ids("private"), committed("private")) == (before, [2])


def test_locks_and_queues():
    """The holder of a lock and the workers of a queue stay."""
    create_topic(bus, "jobs")
    busctl = bus.program("busctl"), "--socket", bus.socket
    for command in ("lock", "door", "--", "sleep", "inf"), ("work", "jobs", "--", "true"):
        bus.spawn([*busctl, *command], command[0], env=bus.environment())

    def count_members():
        return {row["group"]: row["members"] for row in bus.json("group", "list")}

    harness.until(lambda: {("lock.door", 1), ("jobs", 1)} <= count_members().items(), "both")
    expect_failure(reset("lock.door", "locks", 0, check=False), 1, "cannot be reset live", "a lock")
    done = reset("jobs", "jobs", 0, check=False)
    expect_failure(done, 1, "has 1 member")
    assert "--live" not in done.stderr, done


def test_transaction():
    """A reset waits for a transaction that has an offset, whose commit would overwrite it."""
    start_reader("copy")
    before = member_ids("copy")
    with connection.Client(bus.socket) as client:
        producer = txn.start(client, "copier", txn.V2)
        producer.send_offset("copy", "copy", 5)

        bus.busctl("config", "set", "offsets.commit.timeout.ms=100")
        done = reset("copy", "copy", 1, check=False)
        bus.busctl("config", "unset", "offsets.commit.timeout.ms")
        expect_failure(done, 1, "an open transaction has an offset of copy-0")
        assert member_ids("copy") == before

        command = [bus.program("busctl"), "--socket", bus.socket, *reset_command("copy", "copy", 1)]
        waiting = bus.spawn([*map(str, command)], "reset", env=bus.environment())
        assert producer.commit() == 0
        assert waiting.wait() == 0, waiting.tail()
        assert txn.stable_offset(client, "copy", "copy") == 1


def join_classic(group, *topics):
    """Returns a member for each topic, the leader first. They have yet to send SyncGroup."""
    members = [wire_member.Member(bus, "classic", group, topic, 60000) for topic in topics]
    leader = members[0]
    leader.start_join()
    assert leader.read_join()[0] == 0
    for member in members[1:]:
        member.start_join()

    harness.until(lambda: len(member_ids(group)) == len(members), "the joins")
    leader.send_join()
    assert [member.read_join()[0] for member in members] == [0] * len(members)
    return members


def assignment(topic, partition):
    raw = struct.pack(">hi", 0, 1) + wire_member.text(topic) + struct.pack(">iii", 1, partition, 0)
    return raw.decode()


@pytest.mark.parametrize(
    "state, partition, removed",
    [("stable", 1, [1]), ("revoking", 2, [0, 1]), ("joining", 1, [0, 1]), ("opaque", 0, [0, 2])],
)
def test_classic_members(state, partition, removed):
    """A classic group loses the members that may own the partition: {state}."""
    topics = state, state, f"{state}-other"
    create_topic(bus, state, partitions=3)
    create_topic(bus, topics[2])
    leader, *_ = members = join_classic(state, *topics)
    if state != "joining":
        assignments = [assignment(state, 0), assignment(state, 1), assignment(topics[2], 0)]
        if state == "opaque":
            assignments[2] = "?"
        leader.send_sync({member.id: text for member, text in zip(members, assignments)})
        assert leader.read_sync() == 0

    reset(state, f"{state}:{partition}", 0)
    errors = [member.heartbeat() for member in members]
    assert [i for i, error in enumerate(errors) if error == UNKNOWN_MEMBER_ID] == removed, errors
    assert set(errors) == {UNKNOWN_MEMBER_ID, wire_member.REBALANCE_IN_PROGRESS}, errors


def test_failed_write():
    """A reset that cannot be stored fails, and the group continues at its old offset."""
    member = start_reader("full")
    (bus.directory / "armed").write_text(STATE_WRITE)
    with connection.Client(bus.socket) as client:
        error = commit_live(client, "full", 0)
    (bus.directory / "armed").unlink()

    assert error == txn.NOT_AVAILABLE
    poll_until(lambda: member.events[-1] == "assigned full 0 2", member)
