# SPDX-License-Identifier: Apache-2.0
"""A group or a transactional id whose stored state cannot be loaded is rejected and reported, until
the command that health names removes it. All other names work."""

import struct
import time

import cluster
import harness
import kafka_wire as wire
import pytest
from generated import storing
from generated.storing import Rejected, Run, batches, call, until_accepted

OFFSETS = "__consumer_offsets"
UNUSABLE_STATE, GROUP_DENIED, ID_DENIED, TOPIC_DENIED, INVALID_CONFIG = 1021, 30, 53, 29, 40

# For each name, the sequence that stores it, and the type of the key whose value is then replaced.
GROUPS = {
    "offset": (storing.commit, 1),
    "classic": (storing.join_classic, 2),
    "consumer": (storing.join_consumer, 1000),
    "share": (storing.reset_share, 1002),
    "pending": (storing.commit_in_transaction, 1005),
}
OTHERS = {"queue": (storing.reset_share, 1003), "id": (storing.produce_in_transaction, 1004)}

SETTINGS = {**storing.SETTINGS, "listeners": "127.0.0.1:0", "log.flush.on.ack": "true"}


def errors_of(function, *arguments, **values):
    try:
        until_accepted(lambda: function(*arguments, **values))
    except Rejected as rejection:
        return rejection.args[1]
    return set()


def run_sequence(target, name, sequence):
    with Run(target, name) as run:
        return errors_of(sequence, run)


def problems(broker):
    rows = broker.json("status")[0]["problems"]
    return {row["check"]: row for row in rows if harness.NOT_LOADED.search(row["check"])}


def append_values(broker, key_types, change):
    """For each name, appends change(key type, its last value) to the log while busd is down, as if
    before a power loss."""
    broker.kill()
    broker.remove_shared_memory()
    (segment,) = broker.partition_dir(OFFSETS).glob("*.log")
    data, end = segment.read_bytes(), 0
    while length := int.from_bytes(data[end + 8 : end + 12], "big"):
        end += 12 + length
    stored = [record for _, records in batches.read(data[:end]) for record in records]
    records = []
    for name, key_type in key_types.items():
        prefix = struct.pack(">h", key_type) + wire.text(name)
        _, timestamp, key, value, *_ = [each for each in stored if each[2].startswith(prefix)][-1]
        records.append((timestamp, key, change(key_type, value), []))
    batch = batches.build(records, BaseOffset=stored[-1][0] + 1)
    with open(segment, "r+b") as file:
        file.seek(end)
        file.write(batch[:12] + data[12:16] + batch[16:])  # with the log's leader epoch
    broker.start()


def expect_set_aside(target):
    for name in GROUPS:
        for sequence in (storing.commit, storing.join_consumer, storing.join_share):
            assert run_sequence(target, name, sequence) == {UNUSABLE_STATE}, (name, sequence)
    assert run_sequence(target, "id", storing.init_transactions) == {UNUSABLE_STATE}
    assert not run_sequence(target, "id", storing.commit)  # a group of the same name
    assert not run_sequence(target, "classic", storing.init_transactions)
    target.broker.wait_problem("unusable_state", text="queues whose")
    queues, groups, ids = problems(target.broker)["unusable_state"]["message"].split("; ")
    assert groups.startswith("groups") and groups.endswith(" and 2 more"), groups
    assert ids.startswith("transactional ids") and ids.endswith(": id"), ids
    assert queues.endswith(": queue in jobs-0"), queues
    for kind in ("group", "queue", "transaction"):
        target.broker.busctl(kind, "list")


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(1, settings=SETTINGS) as shared:
        yield shared


@pytest.fixture(scope="module")
def target(brokers):
    """The coordinator, whose log has an invalid value for each name of GROUPS and OTHERS."""
    new = storing.Target(brokers.node(1), [1])
    for name, (sequence, _) in (GROUPS | OTHERS).items():
        assert not run_sequence(new, name, sequence), name
    key_types = {name: key_type for name, (_, key_type) in (GROUPS | OTHERS).items()}
    append_values(new.broker, key_types, lambda *_: b"\0\0?")
    return new


@pytest.mark.step
def test_set_aside(target):
    """Unusable state is rejected and reported."""
    expect_set_aside(target)


@pytest.mark.step
def test_survives_restart(target):
    """Unusable state is still rejected after a compaction and a restart."""
    target.broker.busctl("topic", "compact", OFFSETS)
    assert target.broker.stop() == 0
    target.broker.start()
    expect_set_aside(target)


@pytest.mark.step
def test_needs_administrator(target):
    """An ordinary client cannot remove unusable state."""
    with wire.Client(target.broker.kafka()[0]) as client:
        assert errors_of(call, client, "DeleteGroups", groups_names=["classic"]) == {GROUP_DENIED}
        removal = {"transactional_id": "id", "remove_unusable": 1, "transaction_timeout_ms": 1}
        assert errors_of(call, client, "InitProducerId", **removal) == {ID_DENIED}


@pytest.mark.step
def test_survives_fail_over(target, brokers):
    """The next coordinator also rejects unusable state."""
    brokers.add()
    brokers.add()
    brokers.wait_isr(OFFSETS, brokers)
    brokers.wait_healthy()
    first = target.broker
    assert first.stop() == 0
    target.broker = brokers.leader(OFFSETS, other_than=first)
    first.start()
    expect_set_aside(target)


@pytest.mark.step
def test_is_removed(target, brokers):
    """The commands that health names remove unusable state."""

    def open_count():
        with wire.Client(brokers.node(1).socket) as client:
            found = until_accepted(lambda: call(client, "DescribeProducers", name="transactions"))
        producers = found["topics"][0]["partitions"][0]["active_producers"]
        return sum(producer["current_txn_start_offset"] >= 0 for producer in producers)

    broker, found = target.broker, problems(target.broker)
    assert open_count() == 2
    for text, command, arguments in (
        ("groups whose", "group delete", GROUPS),
        ("ids whose", "transaction abort", ["id"]),
        ("queues whose", "queue reset", ["queue", "--to", "beginning", "--execute"]),
    ):
        assert command in found["unusable_state"]["hint"], found
        broker.busctl(*command.split(), *arguments)
        broker.wait_problem("unusable_state", present=False, text=text)
    harness.until(lambda: open_count() == 1, "the abort of the removed id's transaction")
    broker.expect_restart()
    target.broker = brokers.leader(OFFSETS)
    for name in GROUPS:
        assert not run_sequence(target, name, storing.join_consumer), name
    assert not run_sequence(target, "id", storing.init_transactions)
    assert not problems(target.broker)


def newer_value(key_type, value):
    """Returns the value in the version of busd_next, which repeats the first field."""
    first = value[2:10]
    if key_type == 1003:
        return b"\0\1" + first + value[2:]
    return b"\0\5" + first + first + struct.pack(">ibqb", -1, 1, int(time.time() * 1000), 0)


def test_newer_values_are_kept():
    """A value that is too new is kept, and a newer busd reads it."""
    with harness.Bus(settings={"offsets.topic.num.partitions": 1}) as bus:
        bus.start()
        bus.busctl("queue", "create", "jobs")
        bus.busctl("produce", "--acks", "all", "jobs", stdin="done\n")
        bus.busctl("consume", "-G", "billing", "-c", 1, "jobs")
        bus.busctl("work", "-c", 1, "jobs", "--", "cat")
        bus.busctl("produce", "--acks", "all", "jobs", stdin="waiting\n")
        append_values(bus, {"billing": 1, "jobs": 1003}, newer_value)

        bus.wait_problem("unusable_state", text="billing")
        command = [bus.program("busctl"), "--socket", bus.socket, "work", "jobs", "--", "cat"]
        worker = bus.spawn(command, "worker")
        bus.busd.wait_for_line("share group jobs: cannot load")
        worker.kill()
        assert bus.stop() == 0, bus.busd.tail()

        bus.daemon = harness.BUILD / "tests/system/versions/busd_next"
        bus.start()
        assert bus.busctl("consume", "-G", "billing", "-c", 1, "jobs").stdout == "waiting\n"
        assert bus.busctl("work", "-c", 1, "jobs", "--", "cat").stdout.split() == ["waiting"]


def test_offsets_topic_is_protected():
    """No request gives __consumer_offsets a harmful setting."""
    topic = {"name": OFFSETS, "resource_name": OFFSETS, "resource_type": storing.TOPIC}
    topic.update(num_partitions=1, replication_factor=1, assignments=[], timeout_ms=60000)
    changes = ("CreateTopics", "AlterConfigs", "IncrementalAlterConfigs")
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        bus.busctl("acl", "add", "-x", "ANONYMOUS", "-t", "*", "-o", "all")
        with wire.Client(bus.kafka()[0]) as client, wire.Client(bus.socket) as admin:
            for request in changes:
                assert errors_of(call, client, request, **topic, configs=[]) == {TOPIC_DENIED}
                for setting in ("max.message.bytes=0", "cleanup.policy=delete", "segment.ms=1"):
                    values = dict(zip(("configs.name", "configs.value"), setting.split("=")))
                    assert errors_of(call, admin, request, **topic, **values) == {INVALID_CONFIG}
                call(admin, request, **topic, configs=[])
                bus.busctl("topic", "compact", OFFSETS)  # fails without cleanup.policy=compact
            assert errors_of(call, client, "DeleteTopics", **topic) == {TOPIC_DENIED}
        bus.expect_restart()
