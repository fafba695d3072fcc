# SPDX-License-Identifier: Apache-2.0
"""All paths to a topic are equivalent. libbus reads what a Kafka client wrote, and vice versa,
with the same offsets, timestamps, keys, values and headers, for every codec. The bytes of a
batch are those that its producer sent."""

import base64
import random
import struct

from wire_client import batches, fixture
from wire_client.fixture import NOW, expect_equal, fetch, produce
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]


CODECS = [number for number in range(5) if batches.available(number)]


def random_records(rng, count):
    """Returns varied random (timestamp, key, value, headers) tuples."""
    found = []
    for _ in range(count):
        size = rng.choice((0, 1, 63, 64, 127, 1000, 8191))
        value = (rng.randbytes(size // 2) + b"abc " * size)[:size]
        headers = [
            (
                rng.choice(("", "a", "trace-id", "\u00fc")),
                rng.choice((None, b"", b"\0\xff", b"v" * 200)),
            )
            for _ in range(rng.choice((0, 0, 1, 3)))
        ]
        key = rng.choice((None, b"", b"k", "schl\u00fcssel".encode(), rng.randbytes(9)))
        found.append(
            (NOW + rng.randrange(-500, 500), key, rng.choice((None, value, value)), headers)
        )
    return found


def from_json(value):
    """Converts a key or value from busctl's JSON to bytes."""
    if isinstance(value, dict):
        return base64.b64decode(value["base64"])
    return None if value is None else value.encode()


def read_by_libbus(bus, topic):
    """Returns the records of a topic as busctl reads them, through libbus and shared memory."""
    found = []
    for row in bus.json("consume", "-e", "-J", topic):
        headers = [(h["key"], from_json(h["value"])) for h in row["headers"]]
        found.append(
            (
                row["offset"],
                row["timestamp"],
                from_json(row["key"]),
                from_json(row["value"]),
                headers,
            )
        )
    return found


def script_word(data):
    """Encodes bytes for a worker script."""
    return "-" if data is None else data.hex() or "."


def write_by_libbus(bus, topic, records, *settings):
    """Sends the records as one batch through a worker."""
    path = bus.directory / "script"
    with open(path, "w", encoding="ascii") as text:
        for timestamp, key, value, headers in records:
            words = [str(timestamp), script_word(key), script_word(value)]
            for name, content in headers:
                words += [script_word(name.encode()), script_word(content)]
            text.write(" ".join(words) + "\n")
        text.write("\n")
    with open(path, encoding="ascii") as text:
        extra = ("worker.partition=0", "linger.ms=60000", *settings)
        worker = bus.worker("script", topic, 0, 0, *extra, stdin=text)
        assert worker.wait() == 0, worker.tail()


def read_by_wire(client, topic, topic_id, end):
    """Fetches the records with the wire client, batch by batch."""
    found, offset = [], 0
    while offset < end:
        row = fetch(client, topic, topic_id, offset=offset)
        assert row["ErrorCode"] == 0 and row["Records"], row
        for header, records in batches.read(row["Records"]):
            found += [record for record in records if record[0] >= offset]
            offset = header["BaseOffset"] + header["LastDelta"] + 1
    return found


def raw_batches(client, topic, topic_id, end):
    """Returns the bytes of each batch after the fields that a broker may change: the base offset
    and the leader epoch."""
    found, offset = [], 0
    while offset < end:
        raw = fetch(client, topic, topic_id, offset=offset)["Records"]
        while raw:
            base, length = struct.unpack_from(">qi", raw)
            found.append(raw[16 : length + 12])
            offset = base + struct.unpack_from(">i", raw, 23)[0] + 1
            raw = raw[length + 12 :]
    return found


# ---- what a Kafka client wrote -------------------------------------------------------------------


@with_bus()
def test_kafka_to_libbus(bus, client):
    """libbus reads what a Kafka client writes."""
    for number in CODECS:
        for pack in [batches.PACK[number]] + [batches.XERIAL_PACK] * (number == batches.SNAPPY):
            rng = random.Random(number)
            topic = f"t{number}-{pack.__name__.strip('_')}"
            topic_id = fixture.create(client, topic)
            expected, sent = [], []
            for count in (1, 2, 40, 300):
                records = random_records(rng, count)
                raw = batches.build(records, number, pack)
                row = produce(client, topic, raw)
                expect_equal((row["ErrorCode"], row["BaseOffset"]), (0, len(expected)))
                expected += [(len(expected) + i, *record) for i, record in enumerate(records)]
                sent.append(raw[16:])
            expect_equal(read_by_libbus(bus, topic), expected)
            expect_equal(read_by_wire(client, topic, topic_id, len(expected)), expected)
            assert raw_batches(client, topic, topic_id, len(expected)) == sent, "bytes were changed"


# ---- what libbus wrote ---------------------------------------------------------------------------


@with_bus()
def test_libbus_to_kafka(bus, client):
    """A Kafka client reads what libbus writes."""
    for number in CODECS:
        for direct in ("auto", "never"):
            topic = f"t{number}-{direct}"
            topic_id = fixture.create(client, topic)
            records = random_records(random.Random(number), 300)
            codec = f"compression.type={batches.NAMES[number]}"
            write_by_libbus(bus, topic, records, codec, f"direct={direct}")
            expected = [(i, *record) for i, record in enumerate(records)]
            expect_equal(read_by_wire(client, topic, topic_id, len(expected)), expected)
            expect_equal(read_by_libbus(bus, topic), expected)


@with_bus()
def test_alternating_writers(bus, client):
    """Both write to one partition, and all readers see the same sequence of offsets."""
    topic_id = fixture.create(client, "t")
    rng, expected = random.Random(99), []
    for iteration in range(12):
        records = random_records(rng, 5)
        if iteration % 2:
            raw = batches.build(records, rng.choice(CODECS))
            expect_equal(produce(client, "t", raw)["BaseOffset"], len(expected))
        else:
            write_by_libbus(bus, "t", records)
        expected += [(len(expected) + i, *record) for i, record in enumerate(records)]
    expect_equal(read_by_libbus(bus, "t"), expected)
    expect_equal(read_by_wire(client, "t", topic_id, len(expected)), expected)


@with_bus()
def test_append_time(bus, client):
    """With LogAppendTime, all readers see the same append time."""
    topic_id = fixture.create(client, "t", message_timestamp_type="LogAppendTime")
    for number in CODECS:
        row = produce(client, "t", batches.build(random_records(random.Random(1), 4), number))
        assert row["ErrorCode"] == 0 and row["LogAppendTimeMs"] > NOW
    end = 4 * len(CODECS)
    mine, theirs = read_by_wire(client, "t", topic_id, end), read_by_libbus(bus, "t")
    expect_equal(mine, theirs)
