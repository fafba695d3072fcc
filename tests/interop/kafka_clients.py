# SPDX-License-Identifier: Apache-2.0
"""Tests third-party Kafka clients against busd: every client and libbus read exactly what each
client sends, groups mix client types, and administration works. clients/JOBS.md describes how a
client is driven.

Requires python3-kafka, python3-confluent-kafka, node, and clients/package.json installed in the
build directory (`./quickstart check` does all that). A missing client is reported as skipped."""

import base64
import json
import os
import random
import re
import subprocess

import certificates
import harness
import tap

import kafka_bus

CLIENTS = harness.SOURCE / "tests/interop/clients"
MODULES = harness.BUILD / "tests/interop/clients/node_modules"
PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
PROGRAMS = {
    "confluent": [PYTHON, CLIENTS / "confluent.py"],
    "kafka-python": [PYTHON, CLIENTS / "kafka_python.py"],
    "kafkajs": ["node", CLIENTS / "kafkajs.js"],
    "node-rdkafka": ["node", CLIENTS / "rdkafka.js"],
    "platformatic": ["node", CLIENTS / "platformatic.js"],
}
PARTITIONS = 3
KILLS = 5
START_MS = 1700000000000
# Client limitations: these cannot send null header values, binary header values or empty values.
NO_NULL_HEADERS = ("kafka-python", "kafkajs", "node-rdkafka")
TEXT_HEADERS = ("node-rdkafka",)
NO_EMPTY_VALUES = ("node-rdkafka",)
# These report a null header value as empty.
NULL_HEADERS_AS_EMPTY = ("node-rdkafka",)
# kafka-python's Fetch version predates zstd, so Kafka rejects it too. platformatic needs zstd
# support in Node.js.
NO_ZSTD_READERS = ("kafka-python", "platformatic")
NO_ZSTD_WRITERS = ("platformatic",)
# platformatic reads only raw snappy blocks. The writers below use the framing of Kafka's Java
# client.
NO_FRAMED_SNAPPY_READERS = ("platformatic",)
FRAMED_SNAPPY_WRITERS = ("kafka-python", "libbus")
# The other clients wrap librdkafka, as kcat does.
OWN_CODE = ("kafka-python", "kafkajs", "platformatic")
TRIMS = ("kafkajs", "platformatic")  # the others have no DeleteRecords
MECHANISMS = {"kafkajs": "SCRAM-SHA-512"}  # the others use SCRAM-SHA-256


def encode(data):
    return None if data is None else base64.b64encode(data).decode()


class Door(kafka_bus.Door):
    """A broker that can run jobs with the clients."""

    def job(self, work):
        path = self.bus.folder / f"job-{self.bus.names}-{work['op']}.json"
        path.write_text(json.dumps({"servers": self.address, **work}))
        return path

    def start(self, client, op, **work):
        """Starts a client on a job."""
        if client == "libbus":
            return self.local_member(work["group"], work["topics"], work["assignor"])
        command = [*PROGRAMS[client], self.job({"op": op, **work})]
        env = {**self.bus.environment(), "NODE_PATH": str(MODULES), "NODE_NO_WARNINGS": "1"}
        return self.bus.spawn(command, client, env=env)

    def local_member(self, group, topics, assignor):
        """Starts a libbus group member, which reads through shared memory."""
        busctl = harness.BUILD / "tools/busctl/busctl"
        settings = ["-X", f"partition.assignment.strategy={assignor}", "-X", "heartbeat.interval.ms=100"]
        settings += ["-X", "session.timeout.ms=6000"]
        return self.bus.spawn(
            [busctl, "--socket", self.bus.socket, "consume", "-J", *settings, "-G", group, *topics], "libbus"
        )

    def do(self, client, op, **work):
        """Runs a job to completion and returns the client's output."""
        process = self.start(client, op, **work)
        if process.wait(120) != 0:
            raise RuntimeError(f"{client} cannot {op}:\n{process.tail()}\nbusd:\n{self.bus.busd.err()[-2000:]}")
        return [json.loads(line) for line in process.lines()]


# ---- records ------------------------------------------------------------------------------------


def make_records(seed, count, client):
    """Returns random records of every kind that the client can send."""
    source = random.Random(seed)
    records = []
    contents = [b"", b"v" * 200]
    if client not in TEXT_HEADERS:
        contents += [b"\0\xff"]
    if client not in NO_NULL_HEADERS:
        contents += [None]
    for number in range(count):
        size = source.choice((1, 100, 1000, 20000) if client in NO_EMPTY_VALUES else (0, 1, 100, 20000))
        key = source.choice((None, b"k", "schl\u00fcssel".encode(), source.randbytes(9)))
        value = (source.randbytes(size // 2) + b"abc " * size)[:size]
        if key is not None and source.random() < 0.2:
            value = None
        names = source.sample(("trace-id", "a", "\u00fc"), source.choice((0, 0, 1, 3)))
        records.append(
            {
                "partition": number % PARTITIONS,
                "timestamp": START_MS + number * 10 + seed,
                "key": encode(key),
                "value": encode(value),
                "headers": [[name, encode(source.choice(contents))] for name in names],
            }
        )
    return records


def placed(records, places):
    """Returns the records as a consumer must see them, by (partition, offset)."""
    return {(p["partition"], p["offset"]): {**r, **p} for r, p in zip(records, places, strict=True)}


def by_place(records):
    return {(r["partition"], r["offset"]): r for r in records}


def bytes_of(told):
    """Converts a key or value from busctl's JSON (text, or an object with base64) to base64."""
    if told is None:
        return None
    return told["base64"] if isinstance(told, dict) else encode(told.encode())


def read_by_libbus(bus, topic):
    """Returns the records of a topic, read through shared memory."""
    return by_place(
        {
            "partition": r["partition"],
            "offset": r["offset"],
            "timestamp": r["timestamp"],
            "key": bytes_of(r["key"]),
            "value": bytes_of(r["value"]),
            "headers": [[h["key"], bytes_of(h["value"])] for h in r["headers"]],
        }
        for r in bus.json("consume", "-o", "beginning", "-e", topic)
    )


def check_same(wanted, told, who):
    if told == wanted:
        return
    wrong = sorted(place for place in wanted if told.get(place) != wanted[place])
    first = wrong[0] if wrong else None
    fields = [
        f"{name} is {str(told[first].get(name))[:100]}, not {str(value)[:100]}"
        for name, value in wanted.get(first, {}).items()
        if first in told and told[first].get(name) != value
    ]
    raise AssertionError(
        f"{label}: {len(actual)} records, expected {len(expected)}, {len(wrong)} differ; "
        f"first {first}: {fields}"
    )


def as_told_by(client, wanted):
    if client not in NULL_HEADERS_AS_EMPTY:
        return wanted
    return {
        place: {**record, "headers": [[name, value or ""] for name, value in record["headers"]]}
        for place, record in wanted.items()
    }


def check_read_by_all(door, topic, wanted, codecs):
    check_same(wanted, read_by_libbus(door.bus, topic), f"libbus, {topic}")
    for client in available():
        if "zstd" in codecs and client in NO_ZSTD_READERS:
            continue
        if topic.startswith(FRAMED_SNAPPY_WRITERS) and client in NO_FRAMED_SNAPPY_READERS:
            continue
        told = door.do(
            client, "consume", topic=topic, partitions=list(range(PARTITIONS)), count=len(wanted)
        )
        check_same(as_told_by(client, wanted), by_place(told), f"{client}, {topic}")


def check_producer(door, client, codecs):
    """The client produces with each codec, and every client reads the result."""
    wanted = {}
    topic = f"{client}-{codecs[-1]}"
    door.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    for seed, codec in enumerate(codecs):
        records = make_records(seed, 60, client)
        places = door.do(client, "produce", topic=topic, codec=codec, records=records)
        wanted.update(placed(records, places))
    assert len(wanted) == 60 * len(codecs), f"{len(expected)} distinct positions"
    there = set.union(*(door.codecs_of(topic, partition) for partition in range(PARTITIONS)))
    assert there >= {kafka_bus.CODECS.index(codec) for codec in codecs}, f"{client}: {there} for {codecs}"
    check_read_by_all(door, topic, wanted, codecs)


def check_libbus(door, codecs):
    """libbus appends directly with each codec, and every Kafka client reads the result."""
    topic = f"libbus-{codecs[-1]}"
    door.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    for codec in codecs:
        for partition in range(PARTITIONS):
            lines = "".join(f"key-{i}:{codec} {partition} {'x' * i * 10}\n" for i in range(50))
            door.bus.busctl(
                "produce", "-k", ":", "-H", f"codec={codec}", "-p", partition,
                "--compression", codec, topic, stdin=lines,
            )  # fmt: skip
    wanted = read_by_libbus(door.bus, topic)
    assert len(wanted) == 50 * PARTITIONS * len(codecs), len(wanted)
    check_read_by_all(door, topic, wanted, codecs)


# ---- individual features ------------------------------------------------------------------------


def check_large(door, client):
    topic = f"large-{client}"
    door.bus.busctl("topic", "create", topic, "-c", "max.message.bytes=16000000", "-c", "segment.bytes=64m")
    value = encode(random.Random(7).randbytes(5_000_000))
    records = [
        {"partition": 0, "timestamp": START_MS, "key": None, "value": value, "headers": []}
        for _ in range(2)
    ]
    places = [door.do(client, "produce", topic=topic, records=[one])[0] for one in records]
    told = door.do(client, "consume", topic=topic, partitions=[0], count=2)
    check_same(placed(records, places), by_place(told), client)


def check_time(door, client):
    topic = f"time-{client}"
    door.bus.busctl("topic", "create", topic)
    records = [
        {"partition": 0, "timestamp": START_MS + i * 1000, "key": None, "value": encode(b"%d" % i)}
        for i in range(10)
    ]
    for one in records:
        door.do("confluent" if "confluent" in available() else client, "produce", topic=topic, records=[one])
    for asked, wanted in ((START_MS - 5, 0), (START_MS + 3000, 3), (START_MS + 3001, 4)):
        told = door.do(client, "time", topic=topic, partition=0, timestamp=asked)[0]["offset"]
        assert told == wanted, f"{client}: {told} for {asked}, not {wanted}"
    read = door.do(client, "consume", topic=topic, partitions=[0], count=1, **{"from": told})
    assert (read[0]["offset"], read[0]["value"]) == (4, records[4]["value"]), f"{client}: {read}"


def check_compacted(door, client):
    """The client reads each surviving record once, and continues past the offset gap that a
    removed tombstone left at the log end."""
    topic, bus = f"compacted-{client}", door.bus
    bus.busctl("topic", "create", topic, "-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
    for lines in ("".join(f"{i if i % 3 else 'often'}:{i}\n" for i in range(300)), "1:\n"):
        bus.busctl("produce", "-Z", "-k", ":", topic, stdin=lines)
    for _ in range(2):
        bus.busctl("topic", "compact", topic)
    bus.busctl("produce", "-k", ":", topic, stdin="the:last\n")
    wanted = read_by_libbus(bus, topic)
    assert len(wanted) == 201 and (0, 299) in wanted and (0, 300) not in wanted, sorted(wanted)
    told = door.do(client, "consume", topic=topic, partitions=[0], count=len(wanted))
    check_same(wanted, by_place(told), client)


def check_idempotent(door, client):
    topic = f"idempotent-{client}"
    door.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    records = make_records(1, 90, client)
    places = door.do(client, "produce", topic=topic, idempotent=True, records=records)
    check_same(placed(records, places), read_by_libbus(door.bus, topic), client)
    batches = door.bus.json("log", "dump", door.bus.partition_folder(topic))
    assert batches and all(batch["producer_id"] >= 0 for batch in batches), batches[:3]


def check_killed():
    """busd is killed repeatedly while a Kafka client and libbus have batches in flight to the
    same partition. The batches are retried and stored exactly once."""
    with Door() as door:
        bus = door.bus
        bus.busctl("topic", "create", "numbers")
        bus.settings["listeners"] = door.address  # keep the port across restarts
        sender = door.start("confluent", "stream", topic="numbers")
        local = bus.worker("stream", "numbers", 1, 0, "direct=never", "worker.pause_us=500", "batch.size=600")
        for _ in range(KILLS):
            sender.told('{"sent":', 3)
            local.told("ack", 20)
            bus.kill()
            bus.start()
        sender.told('{"sent":', 3)
        assert sender.stop() == 0, sender.tail()
        assert local.stop() == 0, local.tail()
        sent = json.loads(sender.lines()[-1])["sent"]
        values = door.local("numbers", "%s\\n")
        own = [value for value in values if not value.isdigit()]
        assert local.count("ack") == len(own) == len(set(own)), (local.count("ack"), len(own), len(set(own)))
        there = [int(value) for value in values if value.isdigit()]
        wrong = next((pair for pair in enumerate(there) if pair[0] != pair[1]), None)
        assert len(there) == sent and not wrong, f"{len(there)} records of {sent}; first wrong: {wrong}"


def check_auto_create(client):
    with Door(**{"num.partitions": PARTITIONS}) as door:
        records = make_records(2, 9, client)
        places = door.do(client, "produce", topic="made-by-use", records=records)
        check_same(placed(records, places), read_by_libbus(door.bus, "made-by-use"), client)


def check_admin(door, client):
    topic = f"admin-{client}"
    first = [["create", topic, 2, {"retention.ms": "12345678"}], ["grow", topic, 4]]
    door.do(client, "admin", steps=first)
    described = door.bus.json("topic", "describe", topic)[0]
    assert len(described["partitions"]) == 4, described
    if client != "node-rdkafka":  # it supports no other steps
        steps = [["alter", topic, {"retention.ms": "999999"}], ["configs", topic], ["topics"], ["groups"]]
        told = {line["step"]: line["result"] for line in door.do(client, "admin", steps=steps)}
        assert told["configs"]["retention.ms"] == "999999", told["configs"]
        assert told["topics"][topic] == 4, told["topics"]
        assert isinstance(told["groups"], list), told
    door.do(client, "admin", steps=[["delete", topic]])
    assert topic not in door.bus.busctl("topic", "list").stdout


def steps_of(door, client, *steps):
    """Runs administrative steps and returns their results by name."""
    return {line["step"]: line.get("result") for line in door.do(client, "admin", steps=steps)}


def check_trim(door, client):
    """DeleteRecords removes the records before the offset for all clients."""
    topic = f"trim-{client}"
    door.bus.busctl("topic", "create", topic, "-p", 2)
    door.bus.busctl("produce", "-p", 1, topic, stdin="a\nb\nc\nd\n")
    steps_of(door, client, ["trim", topic, 1, 3])
    assert list(read_by_libbus(door.bus, topic)) == [(1, 3)]
    steps_of(door, client, ["trim", topic, 1, -1])
    assert not read_by_libbus(door.bus, topic)


def check_group_admin(door, client):
    """A Kafka client describes, resets and deletes a group of libbus consumers."""
    topic, group, bus = f"watched-{client}", f"group-of-{client}", door.bus
    bus.busctl("topic", "create", topic)
    bus.busctl("produce", topic, stdin="a\nb\nc\n")
    member = door.local_member(group, [topic], "range")
    harness.until(lambda: len(member.lines()) == 3, "three records", detail=member.tail)
    if client != "platformatic":  # it misparses an assignment without user data
        told = steps_of(door, client, ["group", group, topic])["group"]
        assert (told["state"].lower(), told["members"]) == ("stable", 1), told
    assert member.stop() == 0, member.tail()
    told = steps_of(door, client, ["groups"], ["group", group, topic])
    assert group in told["groups"], told
    assert told["group"] == {"state": told["group"]["state"], "members": 0, "offsets": {"0": 3}}, told
    if client != "kafka-python":  # it cannot commit offsets for another group
        steps_of(door, client, ["move", group, topic, 0, 1])
        assert steps_of(door, client, ["group", group, topic])["group"]["offsets"] == {"0": 1}
        assert bus.json("group", "describe", group)[0]["partitions"][0]["committed"] == 1
    steps_of(door, client, ["forget", group])
    assert group not in bus.busctl("group", "list").stdout


def check_rules(door, client):
    """ACLs that a Kafka client creates and deletes are visible to busctl."""
    who, names = f"User:{client}", f"logs-{client}."
    told = steps_of(door, client, ["allow", who, names], ["rules", who])
    assert told["rules"] == [[3, 4, names]], told
    assert names in door.bus.busctl("acl", "list").stdout
    told = steps_of(door, client, ["disallow", who], ["rules", who])
    assert told == {"disallow": 1, "rules": []}, told
    assert names not in door.bus.busctl("acl", "list").stdout


def check_security(client):
    """The client connects with TLS and SCRAM, and is rejected with a wrong password."""
    with certificates.folder() as folder:
        own = certificates.Certified(folder)
        mechanism = MECHANISMS.get(client, "SCRAM-SHA-256")
        settings = own.settings(**{"sasl.enabled.mechanisms": mechanism})
        with Door(harmless=False, listeners="SASL_SSL://127.0.0.1:0", **settings) as door:
            door.bus.busctl("user", "add", "anna", stdin="pencil and paper\n")
            door.bus.busctl("topic", "create", "secret", "-p", PARTITIONS)
            door.address = door.address.replace("127.0.0.1", "localhost")
            told = {
                "protocol": "SASL_SSL",
                "mechanism": mechanism,
                "user": "anna",
                "password": "pencil and paper",
                "ca": str(folder / "ca.pem"),
            }
            records = make_records(3, 30, client)
            places = door.do(client, "produce", topic="secret", security=told, records=records)
            wanted = placed(records, places)
            check_same(wanted, read_by_libbus(door.bus, "secret"), client)
            read = door.do(
                client, "consume", topic="secret", security=told, partitions=[0, 1, 2], count=len(wanted)
            )
            check_same(as_told_by(client, wanted), by_place(read), client)
            stranger = door.start(
                client, "time", topic="secret", security={**told, "password": "guess"}, partition=0, timestamp=0
            )
            door.bus.busd.line("invalid credentials")
            stranger.kill()
            assert '"offset"' not in stranger.out(), stranger.out()


def check_quota():
    """librdkafka reports the throttle times, and throttling loses no records."""
    with Door(**{"quota.producer.default": "100k"}) as door:
        door.bus.busctl("topic", "create", "slow")
        value = encode(random.Random(5).randbytes(80_000))
        records = [{"partition": 0, "timestamp": START_MS + i, "key": None, "value": value} for i in range(4)]
        *places, last = door.do("confluent", "produce", topic="slow", records=records)
        assert sorted(place["offset"] for place in places) == [0, 1, 2, 3], places
        assert last["throttled_s"] and max(last["throttled_s"]) > 0.5, last


# ---- groups -------------------------------------------------------------------------------------


def events(process):
    """Returns the events of a member of any client type."""
    if not process.name.startswith("libbus"):
        return [json.loads(line) for line in process.lines()]
    shared = [
        {"event": what, "partitions": sorted(int(n) for n in re.findall(r"-(\d+)@", rest))}
        for what, rest in re.findall(r"generation -?\d+: (assigned|revoked|lost)(.*)", process.err())
    ]
    records = [{"event": "record", "value": bytes_of(json.loads(line)["value"])} for line in process.lines()]
    return shared + records


def owned(process):
    """Returns the partitions of a member's current assignment."""
    told = [e for e in events(process) if e["event"] != "record"]
    return set(told[-1]["partitions"]) if told and told[-1]["event"] == "assigned" else set()


def wait_shared(members):
    """Waits until each partition has exactly one owner and each member has a partition."""

    def shared():
        parts = [owned(m) for m in members]
        return all(parts) and sorted(sum(map(list, parts), [])) == list(range(4))

    harness.until(shared, "a complete assignment", 120, lambda: "\n".join(m.tail() for m in members))


def seen_values(members):
    return [e["value"] for m in members for e in events(m) if e["event"] == "record"]


def send_numbers(bus, topic, first, count):
    for partition in range(4):
        lines = "".join(f"{partition}-{i}\n" for i in range(first, first + count))
        bus.busctl("produce", "-p", partition, topic, stdin=lines)


def wait_numbers(members, count):
    wanted = {encode(f"{partition}-{i}".encode()) for partition in range(4) for i in range(count)}
    harness.until(
        lambda: wanted <= set(seen_values(members)),
        "every record to be read",
        120,
        lambda: f"missing: {sorted(map(base64.b64decode, wanted - set(seen_values(members))))[:9]}\n"
        + "\n".join(m.tail() for m in members),
    )


def check_group(door, clients):
    """Members of different client types consume four partitions. One is killed and one leaves."""
    topic = group = "group-" + "-".join(clients)
    bus = door.bus
    bus.busctl("topic", "create", topic, "-p", 4)
    send_numbers(bus, topic, 0, 10)
    members = [door.start(c, "group", group=group, topics=[topic], assignor="range") for c in clients]
    wait_shared(members)
    wait_numbers(members, 10)
    members[0].kill()
    send_numbers(bus, topic, 10, 10)
    wait_shared(members[1:])
    wait_numbers(members, 20)
    assert members[1].stop() == 0, members[1].tail()
    send_numbers(bus, topic, 20, 10)
    if members[2:]:
        wait_shared(members[2:])
        wait_numbers(members, 30)
    for member in members[2:]:
        assert member.stop() == 0, member.tail()


def check_behind(door, client, trimmer):
    """A group continues at the log start if its committed offset has been deleted."""
    topic = group = f"behind-{client}"
    door.bus.busctl("topic", "create", topic)
    door.bus.busctl("produce", topic, stdin="a\nb\nc\nd\n")
    door.bus.busctl("group", "reset", group, topic, "--to", "offset", 1)
    steps_of(door, trimmer, ["trim", topic, 0, 3])
    member = door.start(client, "group", group=group, topics=[topic], assignor="range")
    harness.until(lambda: seen_values([member]), "a record", 60, member.tail)
    assert seen_values([member]) == [encode(b"d")], member.tail()
    assert member.stop() == 0, member.tail()


def check_sticky(door, clients):
    """The first member leads. With the sticky assignor, existing members of any client type only
    lose partitions when another member joins."""
    topic = group = "sticky-" + "-".join(clients)
    door.bus.busctl("topic", "create", topic, "-p", 4)
    members = []
    for client in clients:
        before = [owned(member) for member in members]
        members.append(door.start(client, "group", group=group, topics=[topic], assignor="sticky"))
        wait_shared(members)
        after = [owned(member) for member in members]
        assert all(new <= old for new, old in zip(after, before)), (before, after)
    send_numbers(door.bus, topic, 0, 10)
    wait_numbers(members, 10)
    for member in members:
        assert member.stop() == 0, member.tail()


# ---- installed clients --------------------------------------------------------------------------


def works(client):
    program = PROGRAMS[client]
    probe = {
        "confluent": "import confluent_kafka",
        "kafka-python": "import kafka, lz4, snappy, zstandard",
        "kafkajs": "require('kafkajs'); require('lz4js')",
        "node-rdkafka": "require('node-rdkafka')",
        "platformatic": "require('@platformatic/kafka')",
    }[client]
    flag = "-c" if program[0] == PYTHON else "-e"
    env = {**os.environ, "NODE_PATH": str(MODULES)}
    try:
        return subprocess.run([program[0], flag, probe], env=env, capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


_available = []


def available():
    if not _available:
        _available.extend(client for client in PROGRAMS if works(client))
    return _available


def main():
    there = available()
    for client in PROGRAMS:
        if client not in there:
            tap.lacks(f"tests with {client}", client)
    if not there:
        return
    with Door(**harness.SMALL) as door:
        for codecs in (("none", "gzip", "snappy", "lz4"), ("zstd",)):
            told = ", ".join(codecs)
            for client in there:
                if "zstd" not in codecs or client not in NO_ZSTD_WRITERS:
                    tap.run(f"{client}: every client reads its batches ({label})", check_producer, door, client, codecs)
            tap.run(f"libbus: every client reads its batches ({label})", check_libbus, door, codecs)
        for client in there:
            tap.run(f"{client}: large messages", check_large, door, client)
            tap.run(f"{client}: offsets by time", check_time, door, client)
            if client in OWN_CODE:
                tap.run(f"{client}: a compacted topic", check_compacted, door, client)
            tap.run(f"{client}: administration", check_admin, door, client)
            if client in TRIMS:
                tap.run(f"{client}: records are deleted", check_trim, door, client)
            if client in OWN_CODE:
                tap.run(f"{client}: group administration", check_group_admin, door, client)
                tap.run(f"{client}: ACLs", check_rules, door, client)
            if client != "kafka-python":  # it does not support idempotence
                tap.run(f"{client}: idempotence", check_idempotent, door, client)
        for client in there:
            tap.run(f"{client}: a group in which one member is killed and one leaves", check_group, door, [client] * 3)
        for trimmer in [client for client in there if client in TRIMS][:1]:
            for client in there:
                if client != "platformatic":  # it fails in this case with any broker
                    tap.run(f"{client}: a committed offset before the log start", check_behind, door, client, trimmer)
        kinds = [client for client in there if client in OWN_CODE]
        tap.run("a group with members of every client type", check_group, door, [*kinds[:1], "libbus", *kinds[1:]])
        tap.run("a group of libbus and Kafka clients", check_group, door, ["libbus", "libbus", there[0]])
        if "kafka-python" in there:  # librdkafka and kafkajs have no sticky assignor
            kinds = ("kafka-python", "libbus")
            for leads, follows in (kinds, kinds[::-1]):
                tap.run(f"sticky: {leads} leads", check_sticky, door, [leads, follows, follows, follows])
    for client in there:
        tap.run(f"{client}: automatic topic creation", check_auto_create, client)
        tap.run(f"{client}: TLS and SCRAM", check_security, client)
    if "confluent" in there:
        tap.run("confluent: a quota", check_quota)
        tap.run("confluent: idempotence while busd is killed", check_killed)


if __name__ == "__main__":
    main()
    tap.done()
