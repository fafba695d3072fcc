# SPDX-License-Identifier: Apache-2.0
"""Which brokers and addresses a Kafka client gets from a cluster, also during a fail-over."""

import contextlib
import itertools
import select
import sys
import time

import cluster
import harness
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, txn  # noqa: E402
from wire_client.fixture import expect_equal  # noqa: E402

SETTINGS = {
    "listeners": "127.0.0.1:0",
    "offsets.topic.num.partitions": 3,
    "cluster.auto.rebalance": "false",
    "leader.imbalance.check.interval.ms": 0,
}
GROUP, TRANSACTION = 0, 1
PROBE_WAIT_S = 0.09  # on a slow machine, the wait may time out before the test checks it
LOCAL = "127.0.0.1"
NOT_LEADER = 6


def connect(broker, software="wire", address=None, version=3):
    with broker.on_host():
        client = connection.Client(address or broker.kafka()[0], transport="tcp")
    client.call("ApiVersions", version, ClientSoftwareName=software, ClientSoftwareVersion="1")
    return client


def listed(client, topics=(), version=4):
    rows = [{"Name": topic} for topic in topics]
    response = client.call("Metadata", version, Topics=rows, AllowAutoTopicCreation=False)
    return {row["NodeId"]: (row["Host"], row["Port"]) for row in response["Brokers"]}


def coordinator(client, key, kind=GROUP):
    return txn.call(client, "FindCoordinator", 3, Key=key, KeyType=kind)["NodeId"]


def key_at(broker):
    """Returns a group id or transactional id that the broker coordinates."""
    with connect(broker) as client:
        return next(key for key in "abc" if coordinator(client, key) == broker.node)


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        shared.node(1).busctl("topic", "create", "t", "-r", 3)
        yield shared


@pytest.mark.parametrize("first, order", [(0, [1, 0, 1]), (7, [7, 8, 7, 8])])
def test_unknown_producer(first, order):
    """A leader stores the batches of a librdkafka producer that it does not know in their order,
    if they begin at {first} and arrive as {order}."""
    with cluster.Cluster(2, settings=SETTINGS) as two:
        two.node(1).busctl("topic", "create", "t", "-r", 2)
        two.node(1).busctl("produce", "t", stdin="earlier\n")
        with connect(two.leader("t"), "librdkafka") as client:
            new_id = txn.call(client, "InitProducerId", 1, TransactionalId=None)
            producer = {"ProducerId": new_id["ProducerId"], "ProducerEpoch": 0}

            def produce(sequence):
                record = int(time.time() * 1000), None, b"%d" % sequence, []
                batch = batches.build([record], BaseSequence=sequence, **producer)
                data = [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch}]}]
                response = client.call("Produce", 7, Acks=-1, TimeoutMs=60000, TopicData=data)
                return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

            errors = [produce(sequence) for sequence in order]

        assert errors == [NOT_LEADER] * (len(order) - 2) + [0, 0]
        stored = two.leader("t").busctl("consume", "-e", "t").stdout.split()
        assert stored == ["earlier", str(first), str(first + 1)]


@pytest.mark.step
def test_first_use(brokers):
    """The first coordinator that is named accepts the group."""
    with contextlib.ExitStack() as stack:
        clients = {broker.node: stack.enter_context(connect(broker)) for broker in brokers}
        for key in "abc":
            client = clients[coordinator(clients[1], key)]
            response = client.call("OffsetFetch", 3, GroupId=key, Topics=None)
            assert response["ErrorCode"] in (0, txn.LOADING), response


@pytest.mark.step
def test_held_responses(brokers):
    """A response that names a failed broker is held for a while.

    No election can end the wait, since the third broker is stopped."""
    victim = brokers.leader("t")
    key, (other, third) = key_at(victim), brokers.others(victim)
    with connect(other) as first, connect(other) as second, connect(other) as unrelated:
        listed(first)
        with third.paused():
            earliest_end = time.monotonic() + PROBE_WAIT_S
            victim.kill()
            first.send("Metadata", 1, Topics=[{"Name": "t"}])
            second.send("FindCoordinator", 3, Key=key, KeyType=GROUP)
            for _ in range(2):  # the second request is handled after both of those
                listed(unrelated)
            answered = select.select([first.link, second.link], [], [], 0)[0]
            assert not answered or time.monotonic() > earliest_end, "not held"
            expect_equal(first.receive()["Topics"][0]["Partitions"][0]["LeaderId"], victim.node)
            expect_equal(second.receive()["NodeId"], victim.node)
    brokers.wait_fenced(victim)


@pytest.mark.step
def test_fenced_broker(brokers):
    """Only librdkafka's transactions need a fenced broker."""
    running = {broker.node for broker in brokers.running()}
    clients = [  # with the versions of ApiVersions, FindCoordinator and Metadata
        ("librdkafka", 4, 3, 13, True),
        ("renamed-2.10", 3, 2, 12, True),
        ("renamed-2.11", 3, 3, 13, True),
        ("old", 3, 2, 10, False),
        ("java-3", 3, 3, 12, False),
        ("java-4", 4, 3, 13, False),
    ]
    for row, kind in itertools.product(clients, (GROUP, TRANSACTION)):
        software, handshake, find, metadata, may_hang = row
        with connect(brokers.observer(), software, version=handshake) as client:
            txn.call(client, "FindCoordinator", find, Key="a", KeyType=kind)
            expected = {1, 2, 3} if may_hang and kind == TRANSACTION else running
            for topics in (), ("t",):
                assert set(listed(client, topics, metadata)) == expected, (software, kind)


@pytest.mark.step
def test_missing_offsets(brokers):
    """librdkafka must reconnect if its offsets do not arrive."""
    broker = brokers.observer()
    with connect(broker) as client:
        (topic,) = client.call("Metadata", 7, Topics=[{"Name": "__consumer_offsets"}])["Topics"]
    moved = max(topic["Partitions"], key=lambda row: row["LeaderEpoch"])
    group, *ids = [key for key in "abcdefghi" if ord(key) % 3 == moved["PartitionIndex"]]
    broker = brokers.node(moved["LeaderId"])
    versions = {**txn.V1, "AddOffsetsToTxn": 0}
    with connect(broker, "renamed") as first, connect(broker, "renamed") as second:
        slow, stuck = txn.start(first, ids[0], versions), txn.start(second, ids[1], versions)
        slow.send_offset(group, "t", 0)
        assert stuck.add_group(group) == 0
        assert second.link.recv(1) == b""
        assert slow.commit() == 0
    broker.busd.wait_for_line("wait for a former coordinator")
    with connect(broker) as stuck.client:
        assert stuck.offset_commit(group, "t", 0) == 0 and stuck.commit() == 0


def test_restarted_coordinator():
    """A coordinator that is starting is loading.

    The broker cannot get its lease, since the other one is stopped."""
    settings = {"broker.restart.grace.ms": 600000, "broker.session.timeout.ms": 600000}
    with cluster.Cluster(2, settings={**SETTINGS, **settings}) as brokers:
        a, b = brokers
        key = key_at(a)
        with b.paused():
            a.kill()
            a.start()
            with connect(a) as client:
                responses = [
                    client.call("OffsetFetch", 3, GroupId=key, Topics=None),
                    client.call("DescribeTransactions", 0, TransactionalIds=[key]),
                    client.call("ShareGroupDescribe", 1, GroupIds=[key]),
                ]
            expect_equal(txn.errors(responses), [txn.LOADING] * 3)


def expect_addresses(broker, start, expected):
    """A client on the broker's host gets the same addresses wherever it is sent."""
    for address in start, *expected:
        with connect(broker, address=address) as client:
            harness.until(
                lambda: list(listed(client).values()) == expected,
                f"{address} to list {expected}",
                detail=lambda: str(listed(client)),
            )
            rows = client.call("DescribeCluster", 0)["Brokers"]
            expect_equal([(row["Host"], row["Port"]) for row in rows], expected)
            for key in "abc":
                row = txn.call(client, "FindCoordinator", 3, Key=key, KeyType=GROUP)
                expect_equal((row["Host"], row["Port"]), expected[row["NodeId"] - 1])


def test_several_listeners():
    """All brokers choose the same listeners for a client."""
    settings = {**SETTINGS, "allow.anonymous.remote": "true"}
    settings["listeners"] = f"{LOCAL}:9092,:9093,:9094"
    with cluster.Cluster(2, hosts=True, settings=settings) as brokers:
        a, b = brokers
        for start, port in (9092, 9093), (9093, 9093), (9094, 9094):
            expect_addresses(a, (LOCAL, start), [(a.address, port), (b.address, port)])
        c = brokers.add({"listeners": f"{LOCAL}:9092"})
        expect_addresses(a, (LOCAL, 9092), [(LOCAL, 9092), (LOCAL, 19094), (LOCAL, 19095)])
        expect_addresses(c, (LOCAL, 9092), [(LOCAL, 19093), (LOCAL, 19094), (LOCAL, 9092)])


def test_extra_listener():
    """An extra listener gives its broker no second address."""
    with cluster.Cluster(1, settings=SETTINGS) as brokers:
        a, b = brokers.node(1), brokers.add({"listeners": f"{LOCAL}:0,127.0.0.2:0"})
        expect_addresses(b, b.kafka()[1], [a.kafka()[0], b.kafka()[0]])


def test_extra_network_listeners():
    """A client of an extra listener stays in its network."""
    settings = {**SETTINGS, "allow.anonymous.remote": "true", "listeners": ":9092"}
    with cluster.Cluster(1, hosts=True, settings=settings) as brokers:
        a, b = brokers.node(1), brokers.add({"listeners": ":9092,:9093"})
        expect_addresses(a, (b.address, 9093), [(a.address, 9092), (b.address, 9092)])
        advertised = "inner.example:9092,outer.example:9093"
        c = brokers.add({"listeners": ":9092,:9093", "advertised.listeners": advertised})
        with connect(a, address=(c.address, 9093)) as client:
            expect_equal(listed(client), {2: (b.address, 9093), 3: ("outer.example", 9093)})
        c.busd.wait_for_line("broker 1 has no listener that this client can reach")


@pytest.mark.parametrize("role", ["leader", "coordinator"])
def test_needed_broker_without_listener(role):
    """Health names a {role} for which a client gets no address."""
    settings = {**SETTINGS, "allow.anonymous.remote": "true"}
    with cluster.Cluster(1, hosts=True, settings=settings) as brokers:
        a, b = brokers.node(1), brokers.add({"listeners": ":9092"})
        for broker in brokers:
            broker.busctl("topic", "create", f"t{broker.node}", "-r", 1)
        key = key_at(a)
        with connect(a, address=(b.address, 9092)) as client:
            client.call("Metadata", 4, Topics=None, AllowAutoTopicCreation=False)
            expect_equal(listed(client, ["t2"]), {2: (b.address, 9092)})
            assert "needed broker" not in b.busctl("health", "-J", check=False).stdout
            if role == "leader":
                listed(client, ["t1"])
            else:
                coordinator(client, key)
        health = b.busctl("health", "-J", check=False).stdout
        assert b.problem("listener") and f"needed broker 1 ({a.address})" in health, health


def test_names():
    """A single broker advertises the name of its listener."""
    settings = {"listeners": "bus.example:0,localhost:0", "allow.anonymous.remote": "true"}
    with cluster.Cluster(1, settings={**settings, "cluster.listener": None}) as (broker,):
        for name, (_, port) in zip(("bus.example", "localhost"), broker.kafka()):
            with connect(broker, address=("localhost", port)) as client:
                expect_equal(listed(client), {1: (name, port)})
