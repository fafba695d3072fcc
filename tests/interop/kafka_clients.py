# SPDX-License-Identifier: Apache-2.0
"""Tests third-party Kafka clients against busd: every client and libbus read exactly what each
client sends, groups mix client types, and administration works. clients/JOBS.md describes how a
client is driven.

Requires python3-kafka, python3-confluent-kafka, node, and clients/package.json installed in the
build directory (`./quickstart check all` does all that). A missing client is skipped."""

import base64
import json
import random
import re

import certificates
import harness
import pytest

import jobs
import kafka_bus

CLIENTS = ("confluent", "kafka-python", "kafkajs", "node-rdkafka", "platformatic")
PARTITIONS = 3
KILLS = 5
COMMON_CODECS = "none, gzip, snappy, lz4"
START_MS = 1700000000000
# Client limitations: these cannot send null header values, binary header values or empty values.
NO_NULL_HEADERS = ("kafka-python", "kafkajs", "node-rdkafka")
TEXT_HEADERS = ("node-rdkafka",)
NO_EMPTY_VALUES = ("node-rdkafka",)
# These report a null header value as empty.
NULL_HEADERS_AS_EMPTY = ("node-rdkafka",)
# kafka-python's Fetch version predates zstd, so Kafka rejects it too.
NO_ZSTD_READERS = ("kafka-python",)
# The other clients wrap librdkafka, as kcat does.
NATIVE_CLIENTS = ("kafka-python", "kafkajs", "platformatic")
CAN_DELETE_RECORDS = ("kafkajs", "platformatic")  # the others have no DeleteRecords
MECHANISMS = {"kafkajs": "SCRAM-SHA-512"}  # the others use SCRAM-SHA-256


def encode(data):
    return None if data is None else base64.b64encode(data).decode()


class Broker(kafka_bus.Broker):
    """A broker that can run jobs with the clients."""

    def start(self, client, op, **work):
        """Starts a client on a job."""
        if client == "libbus":
            return self.local_member(work["group"], work["topics"])
        return jobs.start(self.bus, client, op, **{"servers": self.address, **work})

    def local_member(self, group, topics):
        """Starts a libbus group member, which reads through shared memory."""
        busctl = harness.BUILD / "tools/busctl/busctl"
        settings = ["-X", "session.timeout.ms=6000"]
        return self.bus.spawn(
            [
                busctl,
                "--socket",
                self.bus.socket,
                "--verbose",
                "consume",
                "-J",
                *settings,
                "-G",
                group,
                *topics,
            ],
            "libbus",
        )

    def do(self, client, op, **work):
        """Runs a job to completion and returns the client's output."""
        process = self.start(client, op, **work)
        if process.wait(120) != 0:
            raise RuntimeError(
                f"{client} cannot {op}:\n{process.tail()}\nbusd:\n{self.bus.busd.err()[-2000:]}"
            )
        return [json.loads(line) for line in process.lines()]


@pytest.fixture(scope="module")
def broker():
    with Broker(**harness.SMALL_SEGMENTS) as shared:
        yield shared


def available(clients=CLIENTS):
    return [client for client in clients if jobs.is_installed(client)]


def first_available(clients):
    """Returns the first of these clients that is installed. Starting the result skips the case if
    none is."""
    return (available(clients) or clients)[0]


def each_client(clients=CLIENTS, but=None):
    return pytest.mark.parametrize("client", [client for client in clients if client != but])


# ---- records ------------------------------------------------------------------------------------


def make_records(seed, count, client):
    """Returns random records of every kind that the client can send."""
    rng = random.Random(seed)
    records = []
    contents = [b"", b"v" * 200]
    if client not in TEXT_HEADERS:
        contents += [b"\0\xff"]
    if client not in NO_NULL_HEADERS:
        contents += [None]
    for number in range(count):
        size = rng.choice(
            (1, 100, 1000, 20000) if client in NO_EMPTY_VALUES else (0, 1, 100, 20000)
        )
        key = rng.choice((None, b"k", "schl\u00fcssel".encode(), rng.randbytes(9)))
        value = (rng.randbytes(size // 2) + b"abc " * size)[:size]
        if key is not None and rng.random() < 0.2:
            value = None
        names = rng.sample(("trace-id", "a", "\u00fc"), rng.choice((0, 0, 1, 3)))
        records.append(
            {
                "partition": number % PARTITIONS,
                "timestamp": START_MS + number * 10 + seed,
                "key": encode(key),
                "value": encode(value),
                "headers": [[name, encode(rng.choice(contents))] for name in names],
            }
        )
    return records


def with_positions(records, positions):
    """Returns the records as a consumer must see them, by (partition, offset)."""
    return {
        (p["partition"], p["offset"]): {**r, **p} for r, p in zip(records, positions, strict=True)
    }


def by_position(records):
    return {(r["partition"], r["offset"]): r for r in records}


def bytes_of(field):
    """Converts a key or value from busctl's JSON (text, or an object with base64) to base64."""
    if field is None:
        return None
    return field["base64"] if isinstance(field, dict) else encode(field.encode())


def read_by_libbus(bus, topic):
    """Returns the records of a topic, read through shared memory."""
    return by_position(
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


def check_same(expected, actual, label):
    if actual == expected:
        return
    wrong = sorted(position for position in expected if actual.get(position) != expected[position])
    first = wrong[0] if wrong else None
    fields = [
        f"{name} is {str(actual[first].get(name))[:100]}, not {str(value)[:100]}"
        for name, value in expected.get(first, {}).items()
        if first in actual and actual[first].get(name) != value
    ]
    raise AssertionError(
        f"{label}: {len(actual)} records, expected {len(expected)}, {len(wrong)} differ; "
        f"first {first}: {fields}"
    )


def as_reported_by(client, expected):
    if client not in NULL_HEADERS_AS_EMPTY:
        return expected
    return {
        position: {**record, "headers": [[name, value or ""] for name, value in record["headers"]]}
        for position, record in expected.items()
    }


def check_read_by_all(broker, topic, expected, codecs):
    check_same(expected, read_by_libbus(broker.bus, topic), f"libbus, {topic}")
    for client in available():
        if "zstd" in codecs and client in NO_ZSTD_READERS:
            continue
        actual = broker.do(
            client, "consume", topic=topic, partitions=list(range(PARTITIONS)), count=len(expected)
        )
        check_same(as_reported_by(client, expected), by_position(actual), f"{client}, {topic}")


@pytest.mark.parametrize(
    "client, names",
    [(client, names) for names in (COMMON_CODECS, "zstd") for client in CLIENTS],
)
def test_producer(broker, client, names):
    """{client}: every client reads its batches ({names})."""
    codecs, expected = names.split(", "), {}
    topic = f"{client}-{codecs[-1]}"
    broker.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    for seed, codec in enumerate(codecs):
        records = make_records(seed, 60, client)
        positions = broker.do(client, "produce", topic=topic, codec=codec, records=records)
        expected.update(with_positions(records, positions))
    assert len(expected) == 60 * len(codecs), f"{len(expected)} distinct positions"
    stored = set.union(*(broker.codecs_of(topic, partition) for partition in range(PARTITIONS)))
    assert stored >= {
        kafka_bus.CODECS.index(codec) for codec in codecs
    }, f"{client}: {stored} for {codecs}"
    check_read_by_all(broker, topic, expected, codecs)


def script_line(record):
    """Returns a record as a line for `worker script`."""

    def word(field):
        return "-" if field is None else base64.b64decode(field).hex() or "."

    words = [str(record["timestamp"]), word(record["key"]), word(record["value"])]
    for name, value in record["headers"]:
        words += [name.encode().hex(), word(value)]
    return " ".join(words) + "\n"


def test_loans(broker):
    """libbus: every client reads aligned and shortened loans.

    Loans stretch their varints to align the value, and more if they are committed shorter."""
    broker.bus.busctl("topic", "create", "loans", "-p", PARTITIONS)
    expected = {}
    ways = ((0, "auto"), (10000, "auto"), (100, "never"))
    for partition, (spare, direct) in enumerate(ways):
        records = make_records(partition, 40, "libbus")
        # These sizes pass the point at which the record's length takes a second byte.
        records += [{**records[0], "key": None, "headers": [], "value": encode(b"v" * size)}
                    for size in range(40, 60) for _ in range(4)]  # fmt: skip
        done = broker.bus.run(
            harness.BUILD / "tests/system/lib/worker", "script", broker.bus.socket, "loans", 0, 0,
            f"worker.partition={partition}", f"worker.loan_spare={spare}", f"direct={direct}",
            "acks=1", stdin="".join(map(script_line, records)),
        )  # fmt: skip
        assert done.returncode == 0, done
        positions = [{"partition": partition, "offset": i} for i in range(len(records))]
        expected.update(with_positions(records, positions))
    check_read_by_all(broker, "loans", expected, ())


@pytest.mark.parametrize("names", [COMMON_CODECS, "zstd"])
def test_libbus(broker, names):
    """libbus: every client reads its batches ({names})."""
    codecs = names.split(", ")
    topic = f"libbus-{codecs[-1]}"
    broker.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    for codec in codecs:
        for partition in range(PARTITIONS):
            lines = "".join(f"key-{i}:{codec} {partition} {'x' * i * 10}\n" for i in range(50))
            broker.bus.busctl(
                "produce", "-k", ":", "-H", f"codec={codec}", "-p", partition,
                "--compression", codec, topic, stdin=lines,
            )  # fmt: skip
    expected = read_by_libbus(broker.bus, topic)
    assert len(expected) == 50 * PARTITIONS * len(codecs), len(expected)
    check_read_by_all(broker, topic, expected, codecs)


# ---- individual features ------------------------------------------------------------------------


@each_client()
def test_large(broker, client):
    """{client}: large messages."""
    topic = f"large-{client}"
    broker.bus.busctl(
        "topic", "create", topic, "-c", "max.message.bytes=16000000", "-c", "segment.bytes=64m"
    )
    value = encode(random.Random(7).randbytes(5_000_000))
    records = [
        {"partition": 0, "timestamp": START_MS, "key": None, "value": value, "headers": []}
        for _ in range(2)
    ]
    positions = [broker.do(client, "produce", topic=topic, records=[one])[0] for one in records]
    actual = broker.do(client, "consume", topic=topic, partitions=[0], count=2)
    check_same(with_positions(records, positions), by_position(actual), client)


@each_client()
def test_time(broker, client):
    """{client}: offsets by time."""
    topic = f"time-{client}"
    broker.bus.busctl("topic", "create", topic)
    records = [
        {"partition": 0, "timestamp": START_MS + i * 1000, "key": None, "value": encode(b"%d" % i)}
        for i in range(10)
    ]
    for one in records:
        broker.do(
            "confluent" if "confluent" in available() else client,
            "produce",
            topic=topic,
            records=[one],
        )
    for timestamp, expected in ((START_MS - 5, 0), (START_MS + 3000, 3), (START_MS + 3001, 4)):
        actual = broker.do(client, "time", topic=topic, partition=0, timestamp=timestamp)[0][
            "offset"
        ]
        assert actual == expected, f"{client}: {actual} for {timestamp}, not {expected}"
    read = broker.do(client, "consume", topic=topic, partitions=[0], count=1, **{"from": actual})
    assert (read[0]["offset"], read[0]["value"]) == (4, records[4]["value"]), f"{client}: {read}"


@each_client(NATIVE_CLIENTS)
def test_compacted(broker, client):
    """{client}: a compacted topic.

    The client reads each surviving record once, and continues past the offset gap that a removed
    tombstone left at the log end."""
    topic, bus = f"compacted-{client}", broker.bus
    bus.busctl(
        "topic", "create", topic, "-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0"
    )
    for lines in ("".join(f"{i if i % 3 else 'often'}:{i}\n" for i in range(300)), "1:\n"):
        bus.busctl("produce", "-Z", "-k", ":", topic, stdin=lines)
    for _ in range(2):
        bus.busctl("topic", "compact", topic)
    bus.busctl("produce", "-k", ":", topic, stdin="the:last\n")
    expected = read_by_libbus(bus, topic)
    assert len(expected) == 201 and (0, 299) in expected and (0, 300) not in expected, sorted(
        expected
    )
    actual = broker.do(client, "consume", topic=topic, partitions=[0], count=len(expected))
    check_same(expected, by_position(actual), client)


@each_client(but="kafka-python")  # it does not support idempotence
def test_idempotent(broker, client):
    """{client}: idempotence."""
    topic = f"idempotent-{client}"
    broker.bus.busctl("topic", "create", topic, "-p", PARTITIONS)
    records = make_records(1, 90, client)
    positions = broker.do(client, "produce", topic=topic, idempotent=True, records=records)
    check_same(with_positions(records, positions), read_by_libbus(broker.bus, topic), client)
    batches = broker.bus.json("log", "dump", broker.bus.partition_dir(topic))
    assert batches and all(batch["producer_id"] >= 0 for batch in batches), batches[:3]


def test_killed():
    """Confluent: idempotence while busd is killed.

    busd is killed repeatedly while a Kafka client and libbus have batches in flight to the same
    partition. The batches are retried and stored exactly once."""
    with Broker() as broker:
        bus = broker.bus
        bus.busctl("topic", "create", "numbers")
        bus.settings["listeners"] = broker.address  # keep the port across restarts
        sender = broker.start("confluent", "stream", topic="numbers")
        worker = bus.worker(
            "stream", "numbers", 1, 0, "direct=never", "worker.pause_us=500", "batch.size=600"
        )
        for _ in range(KILLS):
            sender.wait_for_lines('{"sent":', 3)
            worker.wait_for_lines("ack", 20)
            bus.kill()
            bus.start()
        sender.wait_for_lines('{"sent":', 3)
        assert sender.stop() == 0, sender.tail()
        assert worker.stop() == 0, worker.tail()
        sent = json.loads(sender.lines()[-1])["sent"]
        values = broker.read_locally("numbers", "%s\\n")
        from_libbus = [value for value in values if not value.isdigit()]
        assert worker.count("ack") == len(from_libbus) == len(set(from_libbus)), (
            worker.count("ack"),
            len(from_libbus),
            len(set(from_libbus)),
        )
        stored = [int(value) for value in values if value.isdigit()]
        wrong = next((pair for pair in enumerate(stored) if pair[0] != pair[1]), None)
        assert (
            len(stored) == sent and not wrong
        ), f"{len(stored)} records of {sent}; first wrong: {wrong}"


@each_client()
def test_auto_create(client):
    """{client}: automatic topic creation."""
    with Broker(**{"num.partitions": PARTITIONS}) as broker:
        records = make_records(2, 9, client)
        positions = broker.do(client, "produce", topic="made-by-use", records=records)
        check_same(
            with_positions(records, positions), read_by_libbus(broker.bus, "made-by-use"), client
        )


@each_client()
def test_admin(broker, client):
    """{client}: administration."""
    topic = f"admin-{client}"
    first = [["create", topic, 2, {"retention.ms": "12345678"}], ["grow", topic, 4]]
    broker.do(client, "admin", steps=first)
    described = broker.bus.json("topic", "describe", topic)[0]
    assert len(described["partitions"]) == 4, described
    if client != "node-rdkafka":  # it supports no other steps
        steps = [
            ["alter", topic, {"retention.ms": "999999"}],
            ["configs", topic],
            ["topics"],
            ["groups"],
        ]
        results = {line["step"]: line["result"] for line in broker.do(client, "admin", steps=steps)}
        assert results["configs"]["retention.ms"] == "999999", results["configs"]
        assert results["topics"][topic] == 4, results["topics"]
        assert isinstance(results["groups"], list), results
    broker.do(client, "admin", steps=[["delete", topic]])
    assert topic not in broker.bus.busctl("topic", "list").stdout


def run_steps(broker, client, *steps):
    """Runs administrative steps and returns their results by name."""
    return {line["step"]: line.get("result") for line in broker.do(client, "admin", steps=steps)}


@each_client(CAN_DELETE_RECORDS)
def test_trim(broker, client):
    """{client}: records are deleted.

    DeleteRecords removes the records before the offset for all clients."""
    topic = f"trim-{client}"
    broker.bus.busctl("topic", "create", topic, "-p", 2)
    broker.bus.busctl("produce", "-p", 1, topic, stdin="a\nb\nc\nd\n")
    run_steps(broker, client, ["trim", topic, 1, 3])
    assert list(read_by_libbus(broker.bus, topic)) == [(1, 3)]
    run_steps(broker, client, ["trim", topic, 1, -1])
    assert not read_by_libbus(broker.bus, topic)


@each_client(NATIVE_CLIENTS)
def test_group_admin(broker, client):
    """{client}: group administration.

    A Kafka client describes, resets and deletes a group of libbus consumers."""
    topic, group, bus = f"watched-{client}", f"group-of-{client}", broker.bus
    bus.busctl("topic", "create", topic)
    bus.busctl("produce", topic, stdin="a\nb\nc\n")
    member = broker.local_member(group, [topic])
    harness.until(lambda: len(member.lines()) == 3, "three records", detail=member.tail)
    results = run_steps(broker, client, ["group", group, topic])["group"]
    assert (results["state"].lower(), results["members"]) == ("stable", 1), results
    assert member.stop() == 0, member.tail()
    results = run_steps(broker, client, ["groups"], ["group", group, topic])
    assert group in results["groups"], results
    assert results["group"] == {
        "state": results["group"]["state"],
        "members": 0,
        "offsets": {"0": 3},
    }, results
    if client != "kafka-python":  # it cannot commit offsets for another group
        run_steps(broker, client, ["move", group, topic, 0, 1])
        assert run_steps(broker, client, ["group", group, topic])["group"]["offsets"] == {"0": 1}
        assert bus.json("group", "describe", group)[0]["partitions"][0]["committed"] == 1
    run_steps(broker, client, ["forget", group])
    assert group not in bus.busctl("group", "list").stdout


@each_client(NATIVE_CLIENTS)
def test_acls(broker, client):
    """{client}: ACLs.

    ACLs that a Kafka client creates and deletes are visible to busctl."""
    principal, names = f"User:{client}", f"logs-{client}."
    results = run_steps(broker, client, ["allow", principal, names], ["rules", principal])
    assert results["rules"] == [[3, 4, names]], results
    assert names in broker.bus.busctl("acl", "list").stdout
    results = run_steps(broker, client, ["disallow", principal], ["rules", principal])
    assert results == {"disallow": 1, "rules": []}, results
    assert names not in broker.bus.busctl("acl", "list").stdout


@each_client()
def test_security(client):
    """{client}: TLS and SCRAM.

    The client connects with TLS and SCRAM, and is rejected with a wrong password."""
    with certificates.temporary_directory() as directory:
        authority = certificates.Authority(directory)
        mechanism = MECHANISMS.get(client, "SCRAM-SHA-256")
        settings = authority.settings(**{"sasl.enabled.mechanisms": mechanism})
        with Broker(
            forbid_disconnects=False, listeners="SASL_SSL://127.0.0.1:0", **settings
        ) as broker:
            broker.bus.busctl("user", "add", "anna", stdin="pencil and paper\n")
            broker.bus.busctl("topic", "create", "secret", "-p", PARTITIONS)
            broker.bus.busctl(
                "acl", "add", "-x", "anna", "-t", "secret", "-g", "*", "-o", "read,write"
            )
            broker.address = broker.address.replace("127.0.0.1", "localhost")
            security = {
                "protocol": "SASL_SSL",
                "mechanism": mechanism,
                "user": "anna",
                "password": "pencil and paper",
                "ca": str(directory / "ca.pem"),
            }
            records = make_records(3, 30, client)
            positions = broker.do(
                client, "produce", topic="secret", security=security, records=records
            )
            expected = with_positions(records, positions)
            check_same(expected, read_by_libbus(broker.bus, "secret"), client)
            read = broker.do(
                client,
                "consume",
                topic="secret",
                security=security,
                partitions=[0, 1, 2],
                count=len(expected),
            )
            check_same(as_reported_by(client, expected), by_position(read), client)
            intruder = broker.start(
                client,
                "time",
                topic="secret",
                security={**security, "password": "guess"},
                partition=0,
                timestamp=0,
            )
            broker.bus.busd.wait_for_line("invalid credentials")
            intruder.kill()
            assert '"offset"' not in intruder.out(), intruder.out()


def test_quota():
    """Confluent: a quota.

    librdkafka reports the throttle times, and throttling loses no records."""
    with Broker(**{"quota.producer.default": "100k"}) as broker:
        broker.bus.busctl("topic", "create", "slow")
        value = encode(random.Random(5).randbytes(80_000))
        records = [
            {"partition": 0, "timestamp": START_MS + i, "key": None, "value": value}
            for i in range(4)
        ]
        *positions, last = broker.do("confluent", "produce", topic="slow", records=records)
        assert sorted(position["offset"] for position in positions) == [0, 1, 2, 3], positions
        assert last["throttled_s"] and max(last["throttled_s"]) > 0.5, last


# ---- groups -------------------------------------------------------------------------------------


def events(process):
    """Returns the events of a member of any client type."""
    if not process.name.startswith("libbus"):
        return [json.loads(line) for line in process.lines()]
    rebalances, mine = [], set()
    for what, rest in re.findall(r"epoch -?\d+: (assigned|revoked|lost)(.*)", process.err()):
        moved = {int(n) for n in re.findall(r"-(\d+)@", rest)}
        mine = mine | moved if what == "assigned" else mine - moved
        rebalances.append({"event": "assigned", "partitions": sorted(mine)})
    records = [
        {"event": "record", "value": bytes_of(json.loads(line)["value"])}
        for line in process.lines()
    ]
    return rebalances + records


def owned(process):
    """Returns the partitions of a member's current assignment."""
    rebalances = [e for e in events(process) if e["event"] != "record"]
    return (
        set(rebalances[-1]["partitions"])
        if rebalances and rebalances[-1]["event"] == "assigned"
        else set()
    )


def wait_assigned(members):
    """Waits until each partition has exactly one owner and each member has a partition."""

    def is_assigned():
        parts = [owned(m) for m in members]
        return all(parts) and sorted(sum(map(list, parts), [])) == list(range(4))

    harness.until(
        is_assigned, "a complete assignment", 120, lambda: "\n".join(m.tail() for m in members)
    )


def seen_values(members):
    return [e["value"] for m in members for e in events(m) if e["event"] == "record"]


def send_numbers(bus, topic, first, count):
    for partition in range(4):
        lines = "".join(f"{partition}-{i}\n" for i in range(first, first + count))
        bus.busctl("produce", "-p", partition, topic, stdin=lines)


def wait_numbers(members, count):
    expected = {encode(f"{partition}-{i}".encode()) for partition in range(4) for i in range(count)}
    harness.until(
        lambda: expected <= set(seen_values(members)),
        "every record to be read",
        120,
        lambda: "missing: "
        f"{sorted(map(base64.b64decode, expected - set(seen_values(members))))[:9]}\n"
        + "\n".join(m.tail() for m in members),
    )


def check_group(broker, clients):
    """Members of different client types consume four partitions. One is killed and one leaves."""
    topic = group = "group-" + "-".join(clients)
    bus = broker.bus
    bus.busctl("topic", "create", topic, "-p", 4)
    send_numbers(bus, topic, 0, 10)
    members = [
        broker.start(c, "group", group=group, topics=[topic], assignor="range") for c in clients
    ]
    wait_assigned(members)
    wait_numbers(members, 10)
    members[0].kill()
    send_numbers(bus, topic, 10, 10)
    wait_assigned(members[1:])
    wait_numbers(members, 20)
    assert members[1].stop() == 0, members[1].tail()
    send_numbers(bus, topic, 20, 10)
    if members[2:]:
        wait_assigned(members[2:])
        wait_numbers(members, 30)
    for member in members[2:]:
        assert member.stop() == 0, member.tail()


@each_client()
def test_group(broker, client):
    """{client}: a group in which one member is killed and one leaves."""
    check_group(broker, [client] * 3)


def test_group_of_every_type(broker):
    """A group with members of every client type."""
    first, *others = available(NATIVE_CLIENTS) or NATIVE_CLIENTS
    check_group(broker, [first, "libbus", *others])


def test_group_with_libbus(broker):
    """A group of libbus and Kafka clients."""
    check_group(broker, ["libbus", "libbus", first_available(CLIENTS)])


@pytest.mark.parametrize(
    "client, protocol",
    [
        ("confluent", "range"),
        ("confluent", "cooperative-sticky"),
        ("current-librdkafka", "consumer"),
        ("kafkajs", "range"),
    ],
)
def test_live_reset(broker, client, protocol):
    """{client}, {protocol}: a running member continues at the offset of a live reset."""
    topic = group = f"live-{client}-{protocol}"
    bus = broker.bus
    bus.busctl("topic", "create", topic)
    bus.busctl("produce", topic, stdin="a\nb\nc\n")
    work = {"protocol" if protocol == "consumer" else "assignor": protocol}
    member = broker.start(client, "group", group=group, topics=[topic], **work)

    def is_at_end():
        return (group, 0) in [(row["group"], row["lag"]) for row in bus.json("group", "list")]

    harness.until(is_at_end, "the last commit", 60, member.tail)
    bus.busctl("group", "reset", group, "--to", "shift", -2, "--live", "--execute")
    harness.until(is_at_end, "the commit after the reset", 60, member.tail)
    assert seen_values([member]) == [encode(c.encode()) for c in "abcbc"], member.tail()
    assert member.stop() == 0, member.tail()


@each_client()  # it fails in this case with any broker
def test_offset_before_log_start(broker, client):
    """{client}: a committed offset before the log start.

    A group continues at the log start if its committed offset has been deleted."""
    topic = group = f"lagging-{client}"
    broker.bus.busctl("topic", "create", topic)
    broker.bus.busctl("produce", topic, stdin="a\nb\nc\nd\n")
    broker.bus.busctl("group", "reset", "--execute", group, topic, "--to", "offset", 1)
    run_steps(broker, first_available(CAN_DELETE_RECORDS), ["trim", topic, 0, 3])
    member = broker.start(client, "group", group=group, topics=[topic], assignor="range")
    harness.until(lambda: seen_values([member]), "a record", 60, member.tail)
    assert seen_values([member]) == [encode(b"d")], member.tail()
    assert member.stop() == 0, member.tail()


@pytest.mark.parametrize("first", ["kafka-python", "libbus"])  # the others have no sticky assignor
def test_sticky(broker, first):
    """Sticky: {first} joins first.

    Existing members of any client type only lose partitions when another member joins."""
    clients = [first] + ["libbus" if first == "kafka-python" else "kafka-python"] * 3
    topic = group = "sticky-" + "-".join(clients)
    broker.bus.busctl("topic", "create", topic, "-p", 4)
    members = []
    for client in clients:
        before = [owned(member) for member in members]
        members.append(
            broker.start(client, "group", group=group, topics=[topic], assignor="sticky")
        )
        wait_assigned(members)
        after = [owned(member) for member in members]
        assert all(new <= old for new, old in zip(after, before)), (before, after)
    send_numbers(broker.bus, topic, 0, 10)
    wait_numbers(members, 10)
    for member in members:
        assert member.stop() == 0, member.tail()
