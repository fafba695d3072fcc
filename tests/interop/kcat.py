# SPDX-License-Identifier: Apache-2.0
"""Tests kcat (librdkafka 2.0) against the TCP listener. What it lists, produces and consumes,
with each codec and in groups, matches what local programs see at the same offsets."""

import json
import re

import pytest

import kafka_bus

COUNT = 500
SEPARATOR = ":"

pytestmark = pytest.mark.needs("kcat")


def kcat(broker, *arguments, stdin=None):
    return broker.run("kcat", "-q", "-b", broker.address, *arguments, stdin=stdin)


def lines(pairs):
    return "".join(f"{key}{SEPARATOR}{value}\n" for key, value in pairs)


def produce(broker, topic, pairs, *arguments):
    kcat(broker, "-P", "-t", topic, "-p", "0", "-K", SEPARATOR, *arguments, stdin=lines(pairs))


def consume(broker, topic, *arguments):
    """Consumes to the end with kcat. Returns lines in the format of Broker.read_locally()."""
    out = kcat(broker, "-C", "-t", topic, "-e", "-f", "%p %o %T %k %s\\n", *arguments)
    return out.splitlines()


@pytest.fixture(scope="module")
def broker():
    with kafka_bus.Broker(
        **{"group.min.session.timeout.ms": 1000, "socket.request.max.bytes": 100 << 20}
    ) as shared:
        yield shared


def test_lists(broker):
    """kcat lists the broker and topics."""
    broker.bus.busctl("topic", "create", "listed", "-p", "3")
    response = json.loads(kcat(broker, "-L", "-J"))
    assert [node["name"] for node in response["brokers"]] == [broker.address], response
    assert response["controllerid"] == response["brokers"][0]["id"]
    topic = next(topic for topic in response["topics"] if topic["topic"] == "listed")
    assert [p["partition"] for p in topic["partitions"]] == [0, 1, 2]
    assert all(p["leader"] == response["controllerid"] for p in topic["partitions"])


@pytest.mark.parametrize("name", kafka_bus.CODECS)
def test_codec(broker, name):
    """kcat writes and reads with codec {name}."""
    topic = f"codec-{name}"
    pairs = kafka_bus.records(COUNT, name)
    produce(broker, topic, pairs, "-z", name)
    consumed = consume(broker, topic)
    assert [line.split(" ", 3)[3] for line in consumed] == [f"{k} {v}" for k, v in pairs]
    assert consumed == broker.read_locally(topic)
    # busd stores the client's bytes unchanged, so the batch still has the client's codec.
    number = kafka_bus.CODECS.index(name)
    assert number in broker.codecs_of(topic), broker.codecs_of(topic)


def test_reads_local_records(broker):
    """kcat reads records from local programs."""
    broker.bus.busctl("topic", "create", "local")
    pairs = kafka_bus.records(COUNT)
    for name in kafka_bus.CODECS:
        broker.bus.busctl(
            "produce", "-k", SEPARATOR, "--compression", name, "local", stdin=lines(pairs)
        )
    assert consume(broker, "local") == broker.read_locally("local")
    assert len(broker.read_locally("local")) == len(kafka_bus.CODECS) * COUNT


def test_headers_and_tombstones(broker):
    """kcat keeps headers and tombstones."""
    kcat(broker, "-P", "-t", "h", "-H", "a=1", "-H", "b=", "-K", SEPARATOR, stdin="k:v\n")
    kcat(broker, "-P", "-t", "h", "-Z", "-K", SEPARATOR, stdin="k:\n")
    consumed = [json.loads(line) for line in kcat(broker, "-C", "-t", "h", "-e", "-J").splitlines()]
    assert consumed[0]["headers"] == ["a", "1", "b", ""] and consumed[0]["payload"] == "v", consumed
    assert consumed[1]["payload"] is None and consumed[1]["key"] == "k", consumed
    broker.bus.busctl("produce", "-H", "c=3", "-H", "c=4", "h", stdin="local\n")
    shown = ("-e", "-f", "%h\\n")
    read_locally = broker.bus.busctl("consume", *shown, "h").stdout
    assert (
        kcat(broker, "-C", "-t", "h", *shown) == read_locally == "a=1,b=\n\nc=3,c=4\n"
    ), read_locally


def test_large_messages(broker):
    """kcat sends and reads a message of 9 MB."""
    broker.bus.busctl("topic", "create", "large", "-c", "max.message.bytes=20000000")
    value = "x" * 9_000_000
    more = ("-X", "message.max.bytes=20000000")
    kcat(broker, "-P", "-t", "large", *more, stdin=value)
    fetch_limit = ("-X", "fetch.message.max.bytes=1000")
    assert consume(broker, "large", *fetch_limit)[0].endswith(value)


def test_large_request(broker):
    """kcat sends and reads a request of 90 MB.

    One very large record. This busd accepts requests of 100 MiB, as Kafka does."""
    broker.bus.busctl("topic", "create", "huge", "-c", "max.message.bytes=100000000")
    size, path = 90_000_000, broker.bus.directory / "huge"
    with open(path, "wb") as file:
        file.truncate(size)
    kcat(broker, "-P", "-t", "huge", "-X", "message.max.bytes=100000000", path)
    assert kcat(broker, "-C", "-t", "huge", "-e", "-f", "%o %S\\n") == f"0 {size}\n"


def test_compacted(broker):
    """kcat reads a compacted topic.

    kcat reads each surviving record once and exits, although a removed tombstone left an offset gap
    at the log end."""
    settings = ("-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
    broker.bus.busctl("topic", "create", "compacted", *settings)
    pairs = [(f"key-{i}" if i % 3 else "often", f"value-{i}") for i in range(COUNT)]
    produce(broker, "compacted", pairs)
    produce(broker, "compacted", [("key-1", "")], "-Z")
    for _ in range(2):
        broker.bus.busctl("topic", "compact", "compacted")
    consumed = consume(broker, "compacted")
    assert consumed == broker.read_locally("compacted")
    assert [int(line.split()[1]) for line in consumed] == [
        i for i in range(2, COUNT) if i % 3 or i + 3 > COUNT
    ]


def test_queries(broker):
    """kcat queries offsets by time."""
    produce(broker, "asked", kafka_bus.records(3), "-X", "acks=all")
    at = [line.split()[2] for line in broker.read_locally("asked")]
    for time, offset in (("-2", 0), ("-1", 3), (at[0], 0), ("9999999999999", -1)):
        response = kcat(broker, "-Q", "-t", f"asked:0:{time}")
        assert response.split() == ["asked", "[0]", "offset", str(offset)], (time, response)


def test_seeks(broker):
    """kcat seeks by offset and by time."""
    produce(broker, "sought", kafka_bus.records(50))
    assert len(consume(broker, "sought", "-o", "20")) == 30
    assert len(consume(broker, "sought", "-o", "-5")) == 5
    time = broker.read_locally("sought")[0].split()[2]
    assert len(consume(broker, "sought", "-o", f"s@{time}")) == 50


def assigned_count(member):
    """Returns the number of partitions in a member's current assignment."""
    rebalances = re.findall(r"rebalanced.*: (assigned|revoked): (.*)", member.err())
    return rebalances[-1][1].count("[") if rebalances and rebalances[-1][0] == "assigned" else 0


def test_groups(broker):
    """kcat consumes in a group.

    Two members consume four partitions. One is killed and the other takes over. A later member
    resumes at the committed offsets."""
    broker.bus.busctl("topic", "create", "shared", "-p", "4")
    fmt = ["-f", "%p %o\\n", "-u"]
    for setting in (
        "auto.offset.reset=earliest",
        "session.timeout.ms=1000",
        "heartbeat.interval.ms=200",
    ):
        fmt += ["-X", setting]
    members = []
    for counts in ([4], [2, 2]):
        members.append(broker.spawn(["kcat", "-b", broker.address, "-G", "g", *fmt, "shared"]))
        members[0].until(
            lambda _: [assigned_count(member) for member in members] == counts,
            f"{counts} partitions",
        )

    def produce_and_read(count, end):
        """Produces `count` records per partition and waits until all up to offset `end` are
        read."""
        for i in range(4):
            kcat(broker, "-P", "-t", "shared", "-p", str(i), stdin=f"{i}\n" * count)
        expected = {f"{p} {o}" for p in range(4) for o in range(end)}

        def seen():
            return {line for member in members for line in member.lines() if line[:1].isdigit()}

        members[1].until(lambda _: seen() == expected, "all records to be read")

    produce_and_read(100, 100)
    members[0].kill()
    members[1].until(
        lambda member: assigned_count(member) == 4, "the survivor to own all partitions"
    )
    produce_and_read(1, 101)
    assert members[1].stop() == 0, members[1].tail()
    committed = broker.bus.json("group", "describe", "g")[0]
    assert [p["committed"] for p in committed["partitions"]] == [101] * 4, committed
    kcat(broker, "-P", "-t", "shared", "-p", "2", stdin="more\n")
    again = kcat(broker, "-G", "g", "-e", *fmt, "shared").splitlines()
    assert [line for line in again if line[:1].isdigit()] == ["2 101"], again


def test_all_topics():
    """kcat subscribes to all topics in a group."""
    with kafka_bus.Broker() as broker:
        for topic in "orders", "payments":
            produce(broker, topic, [("key", topic)])
        broker.bus.busctl("consume", "-e", "-G", "earlier", "orders")  # creates the internal topic
        options = "-X", "auto.offset.reset=earliest", "-e", "-q"
        assert sorted(kcat(broker, *options, "-G", "all", "^.*").split()) == ["orders", "payments"]


def test_idempotent(broker):
    """kcat produces idempotently."""
    pairs = kafka_bus.records(COUNT)
    produce(broker, "once", pairs, "-X", "enable.idempotence=true")
    assert [line.split(" ", 3)[3] for line in broker.read_locally("once")] == [
        f"{k} {v}" for k, v in pairs
    ]


@pytest.fixture
def crashing():
    with kafka_bus.Broker() as own:
        yield own


def test_survives_restart(crashing):
    """kcat continues after busd is killed and restarted."""
    produce(crashing, "kept", kafka_bus.records(1))
    port = crashing.address.rsplit(":", 1)[1]
    consumer = crashing.spawn(
        ["kcat", "-u", "-E", "-b", crashing.address, "-C", "-t", "kept", "-f", "%o %s\\n"]
    )
    consumer.wait_for_line("^0 record-value-0")
    crashing.bus.kill()
    crashing.bus.settings["listeners"] = f"127.0.0.1:{port}"
    crashing.bus.start()
    produce(crashing, "kept", [("again", "again")])
    consumer.wait_for_line("^1 again")
