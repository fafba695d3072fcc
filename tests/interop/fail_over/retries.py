# SPDX-License-Identifier: Apache-2.0
"""A Kafka client may give the sequence numbers of a batch whose response it has missed to other
records. Those are stored, whereas a true retry is not."""

import random
import sys

import cluster
import harness

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import jobs  # noqa: E402
from wire_client import batches, connection, fixture, plugin  # noqa: E402
from wire_client.fixture import NOW, expect_equal  # noqa: E402

pytest_plugins = ["wire_client.plugin"]

REUSE_LINE = "kafkajs reuses the numbers"


def build(sequence, value, key=b"k", timestamp=NOW, headers=(), codec=batches.NONE):
    producer = {"ProducerId": 7, "ProducerEpoch": 0, "BaseSequence": sequence}
    return batches.build([(timestamp, key, value, headers)], codec, **producer)


def send(bus, *arguments, topic="t", **options):
    """Returns the offset with which a batch is acknowledged."""
    with connection.Client(bus.socket) as client:
        row = fixture.produce(client, topic, build(*arguments, **options), acks=-1)
    assert row["ErrorCode"] == 0, row
    return row["BaseOffset"]


def values(bus):
    return bus.busctl("consume", "-e", "t").stdout.split()


@plugin.with_bus("unix")
def test_comparison(bus, client):
    """Only the keys and values of a batch of any size are compared."""
    fixture.create(client, "t", max_message_bytes=4 << 20, segment_bytes=32 << 20)
    small, large, compressible = b"v", random.Random(1).randbytes(300000), bytes(2 << 20)
    for sequence, value in enumerate((small, large, compressible)):
        offset = send(bus, sequence, value + b"a")
        retry = {"timestamp": NOW + 1, "headers": [("attempt", b"2")], "codec": batches.GZIP}
        expect_equal(send(bus, sequence, value + b"a", **retry), offset)
        expect_equal(send(bus, sequence, value + b"b", **retry), offset + 1)
        expect_equal(send(bus, sequence, value + b"b", key=None), offset + 2)
    assert REUSE_LINE in bus.busd.err() and not bus.problem("data_loss")

    # These clients leave while their batches are being compared.
    for _ in range(5):
        with connection.Client(bus.socket) as leaving:
            partition = {"Index": 0, "Records": build(2, small)}
            topics = [{"Name": "t", "PartitionData": [partition]}]
            leaving.send("Produce", 11, Acks=1, TimeoutMs=60000, TopicData=topics)
    expect_equal(send(bus, 2, small), 9)


@plugin.with_bus("unix")
def test_removed_original(bus, client):
    """A batch whose original is compacted or deleted is a duplicate."""
    fixture.create(client, "t", cleanup_policy="compact,delete")
    expect_equal([send(bus, sequence, b"v") for sequence in range(3)], [0, 1, 2])
    bus.busctl("topic", "compact", "t")
    expect_equal(send(bus, 1, b"other"), 1)
    bus.busctl("topic", "delete-records", "-y", "t", "--before", "offset", 3)
    expect_equal(send(bus, 2, b"other"), 2)


def test_new_leader():
    """A new leader knows the batch that has reused a number."""
    with cluster.Cluster(3) as brokers:
        brokers.node(1).busctl("topic", "create", "t", "-r", 3)
        brokers.wait_isr("t", brokers)
        first = brokers.leader("t")
        expect_equal([send(first, 0, value) for value in (b"tea", b"coffee")], [0, 1])

        first.kill()
        second = brokers.leader("t", other_than=first)
        second.busctl("produce", "t", stdin="ready\n")
        expect_equal([send(second, 0, value) for value in (b"coffee", b"milk")], [1, 3])
        expect_equal(send(second, 1, b"cake"), 4)
        expect_equal(values(second), ["tea", "coffee", "ready", "milk", "cake"])


def test_kafkajs():
    """kafkajs loses no record of concurrent calls when busd is killed.

    busd dies before it acknowledges the first of several concurrent calls. Chance decides which
    call is retried first, so this is repeated until that is another one."""
    jobs.require("kafkajs")
    retry = {"retries": 1000, "initialRetryTime": 100, "multiplier": 1, "factor": 0.2}
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        servers = bus.settings["listeners"] = "%s:%d" % bus.kafka()[0]
        bus.busctl("topic", "create", "t")
        switch = bus.directory / "switch"
        env = bus.environment(fault="after:fdatasync@t-0/0:1:kill", when=switch)

        for attempt in range(50):
            assert bus.stop() == 0, bus.busd.tail()
            bus.start(env=env)
            bus.busctl("produce", "t", stdin="open\n")
            switch.touch()
            sent = [f"{attempt}.{n}" for n in range(8)]
            work = {"servers": servers, "topic": "t", "values": sent, "retry": retry}
            producer = jobs.start(bus, "kafkajs", "scatter", **work)
            bus.busd.wait()
            switch.unlink()

            bus.start()
            assert producer.wait() == 0, producer.tail()
            expect_equal(set(sent) - set(values(bus)), set())
            if REUSE_LINE in bus.busd.err():
                return
        raise AssertionError("kafkajs has never reused a sequence number")
