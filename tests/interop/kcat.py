# SPDX-License-Identifier: Apache-2.0
"""Tests kcat (librdkafka 2.0) against the TCP listener. What it lists, produces and consumes,
with each codec and in groups, matches what local programs see at the same offsets."""

import json
import re

import kafka_bus
import tap

COUNT = 500
SEPARATOR = ":"


def kcat(door, *arguments, stdin=None):
    return door.run("kcat", "-q", "-b", door.address, *arguments, stdin=stdin)


def lines(pairs):
    return "".join(f"{key}{SEPARATOR}{value}\n" for key, value in pairs)


def produce(door, topic, pairs, *arguments):
    kcat(door, "-P", "-t", topic, "-p", "0", "-K", SEPARATOR, *arguments, stdin=lines(pairs))


def consume(door, topic, *arguments):
    """Consumes to the end with kcat. Returns lines in the format of Broker.read_locally()."""
    out = kcat(door, "-C", "-t", topic, "-e", "-f", "%p %o %T %k %s\\n", *arguments)
    return out.splitlines()


def lists(door):
    door.bus.busctl("topic", "create", "listed", "-p", "3")
    answer = json.loads(kcat(door, "-L", "-J"))
    assert [broker["name"] for broker in answer["brokers"]] == [door.address], answer
    assert answer["controllerid"] == answer["brokers"][0]["id"]
    topic = next(topic for topic in answer["topics"] if topic["topic"] == "listed")
    assert [p["partition"] for p in topic["partitions"]] == [0, 1, 2]
    assert all(p["leader"] == answer["controllerid"] for p in topic["partitions"])


def codec(door, name):
    topic = f"codec-{name}"
    pairs = kafka_bus.records(COUNT, name)
    produce(door, topic, pairs, "-z", name)
    there = consume(door, topic)
    assert [line.split(" ", 3)[3] for line in there] == [f"{k} {v}" for k, v in pairs]
    assert there == door.local(topic)
    # busd stores the client's bytes unchanged, so the batch still has the client's codec.
    number = kafka_bus.CODECS.index(name)
    assert number in door.codecs_of(topic), door.codecs_of(topic)


def reads_what_was_local(door):
    door.bus.busctl("topic", "create", "local")
    pairs = kafka_bus.records(COUNT)
    for name in kafka_bus.CODECS:
        door.bus.busctl("produce", "-k", SEPARATOR, "--compression", name, "local", stdin=lines(pairs))
    assert consume(door, "local") == door.local("local")
    assert len(door.local("local")) == len(kafka_bus.CODECS) * COUNT


def headers_and_tombstones(door):
    kcat(door, "-P", "-t", "h", "-H", "a=1", "-H", "b=", "-K", SEPARATOR, stdin="k:v\n")
    kcat(door, "-P", "-t", "h", "-Z", "-K", SEPARATOR, stdin="k:\n")
    there = [json.loads(line) for line in kcat(door, "-C", "-t", "h", "-e", "-J").splitlines()]
    assert there[0]["headers"] == ["a", "1", "b", ""] and there[0]["payload"] == "v", there
    assert there[1]["payload"] is None and there[1]["key"] == "k", there
    door.bus.busctl("produce", "-H", "c=3", "-H", "c=4", "h", stdin="local\n")
    shown = ("-e", "-f", "%h\\n")
    local = door.bus.busctl("consume", *shown, "h").stdout
    assert kcat(door, "-C", "-t", "h", *shown) == local == "a=1,b=\n\nc=3,c=4\n", local


def large_messages(door):
    door.bus.busctl("topic", "create", "large", "-c", "max.message.bytes=20000000")
    value = "x" * 9_000_000
    more = ("-X", "message.max.bytes=20000000")
    kcat(door, "-P", "-t", "large", *more, stdin=value)
    reading = ("-X", "fetch.message.max.bytes=1000")
    assert consume(door, "large", *reading)[0].endswith(value)


def large_request(door):
    """One very large record. This busd accepts requests of 100 MiB, as Kafka does."""
    door.bus.busctl("topic", "create", "huge", "-c", "max.message.bytes=100000000")
    size, path = 90_000_000, door.bus.folder / "huge"
    with open(path, "wb") as file:
        file.truncate(size)
    kcat(door, "-P", "-t", "huge", "-X", "message.max.bytes=100000000", path)
    assert kcat(door, "-C", "-t", "huge", "-e", "-f", "%o %S\\n") == f"0 {size}\n"


def compacted(door):
    """kcat reads each surviving record once and exits, although a removed tombstone left an
    offset gap at the log end."""
    settings = ("-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
    door.bus.busctl("topic", "create", "compacted", *settings)
    pairs = [(f"key-{i}" if i % 3 else "often", f"value-{i}") for i in range(COUNT)]
    produce(door, "compacted", pairs)
    produce(door, "compacted", [("key-1", "")], "-Z")
    for _ in range(2):
        door.bus.busctl("topic", "compact", "compacted")
    there = consume(door, "compacted")
    assert there == door.local("compacted")
    assert [int(line.split()[1]) for line in there] == [i for i in range(2, COUNT) if i % 3 or i + 3 > COUNT]


def queries(door):
    produce(door, "asked", kafka_bus.records(3), "-X", "acks=all")
    at = [line.split()[2] for line in door.local("asked")]
    for time, offset in (("-2", 0), ("-1", 3), (at[0], 0), ("9999999999999", -1)):
        answer = kcat(door, "-Q", "-t", f"asked:0:{time}")
        assert answer.split() == ["asked", "[0]", "offset", str(offset)], (time, answer)


def seeks(door):
    produce(door, "sought", kafka_bus.records(50))
    assert len(consume(door, "sought", "-o", "20")) == 30
    assert len(consume(door, "sought", "-o", "-5")) == 5
    time = door.local("sought")[0].split()[2]
    assert len(consume(door, "sought", "-o", f"s@{time}")) == 50


def given(member):
    """Returns the number of partitions in a member's current assignment."""
    told = re.findall(r"rebalanced.*: (assigned|revoked): (.*)", member.err())
    return told[-1][1].count("[") if told and told[-1][0] == "assigned" else 0


def groups(door):
    """Two members consume four partitions. One is killed and the other takes over. A later
    member resumes at the committed offsets."""
    door.bus.busctl("topic", "create", "shared", "-p", "4")
    form = ["-f", "%p %o\\n", "-u"]
    for setting in ("auto.offset.reset=earliest", "session.timeout.ms=1000", "heartbeat.interval.ms=200"):
        form += ["-X", setting]
    members = []
    for shares in ([4], [2, 2]):
        members.append(door.spawn(["kcat", "-b", door.address, "-G", "g", *form, "shared"]))
        members[0].until(lambda _: [given(member) for member in members] == shares, f"{shares} partitions")

    def passes_on(count, end):
        """Produces `count` records per partition and waits until all up to offset `end` are
        read."""
        for i in range(4):
            kcat(door, "-P", "-t", "shared", "-p", str(i), stdin=f"{i}\n" * count)
        wanted = {f"{p} {o}" for p in range(4) for o in range(end)}
        seen = lambda: {line for member in members for line in member.lines() if line[:1].isdigit()}  # noqa: E731
        members[1].until(lambda _: seen() == wanted, "all records to be read")

    passes_on(100, 100)
    members[0].kill()
    members[1].until(lambda member: given(member) == 4, "the survivor to own all partitions")
    passes_on(1, 101)
    assert members[1].stop() == 0, members[1].tail()
    committed = door.bus.json("group", "describe", "g")[0]
    assert [p["committed"] for p in committed["partitions"]] == [101] * 4, committed
    kcat(door, "-P", "-t", "shared", "-p", "2", stdin="more\n")
    again = kcat(door, "-G", "g", "-e", *form, "shared").splitlines()
    assert [line for line in again if line[:1].isdigit()] == ["2 101"], again


def idempotent(door):
    pairs = kafka_bus.records(COUNT)
    produce(door, "once", pairs, "-X", "enable.idempotence=true")
    assert [line.split(" ", 3)[3] for line in door.local("once")] == [f"{k} {v}" for k, v in pairs]


def outlives_busd(door):
    """A waiting consumer continues after busd crashes and restarts."""
    produce(door, "kept", kafka_bus.records(1))
    port = door.address.rsplit(":", 1)[1]
    follower = door.spawn(["kcat", "-u", "-E", "-b", door.address, "-C", "-t", "kept", "-f", "%o %s\\n"])
    follower.line("^0 record-value-0")
    door.bus.kill()
    door.bus.settings["listeners"] = f"127.0.0.1:{port}"
    door.bus.start()
    produce(door, "kept", [("again", "again")])
    follower.line("^1 again")


kafka_bus.needs("kcat")
with kafka_bus.Door(**{"group.min.session.timeout.ms": 1000, "socket.request.max.bytes": 100 << 20}) as shared:
    tap.run("lists the broker and topics", lists, shared)
    for one in kafka_bus.CODECS:
        tap.run(f"writes and reads with codec {one}", codec, shared, one)
    tap.run("reads records from local programs", reads_what_was_local, shared)
    tap.run("keeps headers and tombstones", headers_and_tombstones, shared)
    tap.run("sends and reads a message of 9 MB", large_messages, shared)
    tap.run("sends and reads a request of 90 MB", large_request, shared)
    tap.run("reads a compacted topic", compacted, shared)
    tap.run("queries offsets by time", queries, shared)
    tap.run("seeks by offset and by time", seeks, shared)
    tap.run("consumes in a group", groups, shared)
    tap.run("produces idempotently", idempotent, shared)
with kafka_bus.Door() as crashing:
    tap.run("continues after busd is killed and restarted", outlives_busd, crashing)
tap.done()
