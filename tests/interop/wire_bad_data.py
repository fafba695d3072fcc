# SPDX-License-Identifier: Apache-2.0
"""Invalid batches and frames get Kafka's error code and a log line, and do not affect other
clients."""

import os
import struct

from wire_client import batches, codec, fixture
from wire_client.fixture import NOW, each_version, fetch, produce, expect_fields
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]


NONE, CORRUPT, TOO_LARGE, TOO_LARGE_LIST, BAD_TIME, NO_CODEC, INVALID = 0, 2, 10, 18, 32, 76, 87
ONE = [(NOW, b"key", b"value", [("h", b"x")])]
TWO = ONE + [(NOW + 1, None, b"", [])]


def overwrite(raw, at, value):
    return raw[:at] + value + raw[at + len(value) :]


def body(records=ONE):
    return b"".join(batches.write_record(i, record, NOW) for i, record in enumerate(records))


def with_body(raw, **fields):
    return batches.seal({"BaseTimestamp": NOW, "MaxTimestamp": NOW + 1, **fields}, raw)


GOOD = batches.build(ONE)
BAD = {  # defect: (bytes, error code)
    "null": (None, INVALID),
    "nothing": (b"", INVALID),
    "magic 0": (overwrite(GOOD, 16, b"\0"), INVALID),
    "magic 1": (overwrite(GOOD, 16, b"\1"), INVALID),
    "magic 3": (overwrite(GOOD, 16, b"\3"), INVALID),
    "CRC": (overwrite(GOOD, 17, b"\0\0\0\0"), CORRUPT),
    "a changed byte in a record": (overwrite(GOOD, len(GOOD) - 3, b"?"), CORRUPT),
    "truncated in the header": (GOOD[:40], INVALID),
    "truncated in the records": (GOOD[:-1], INVALID),
    "a byte too many": (GOOD + b"\0", INVALID),
    "two batches": (GOOD + GOOD, INVALID),
    "a length of 0": (batches.build(ONE, Length=0), CORRUPT),
    "a negative length": (batches.build(ONE, Length=-1), CORRUPT),
    "a huge length": (batches.build(ONE, Length=0x7FFFFFFF), INVALID),
    "a nonzero base offset": (batches.build(ONE, BaseOffset=5), INVALID),
    "no records": (with_body(b"", Count=0, LastDelta=0), INVALID),
    "a record count that is too high": (with_body(body(), Count=2, LastDelta=1), INVALID),
    "a record count that is too low": (with_body(body(TWO), Count=1), INVALID),
    "a million records": (with_body(body(), Count=1 << 20, LastDelta=(1 << 20) - 1), INVALID),
    "a negative count": (with_body(body(), Count=-1), INVALID),
    "a control batch": (batches.build(ONE, Attributes=0x20), INVALID),
    "a producer id without a sequence": (
        batches.build(ONE, ProducerId=4, ProducerEpoch=0),
        INVALID,
    ),
    "LogAppendTime": (batches.build(ONE, Attributes=8), BAD_TIME),
    "codec 5": (batches.build(ONE, Attributes=5), NO_CODEC),
    "codec 7": (batches.build(ONE, Attributes=7), NO_CODEC),
    "a record that extends past the end": (with_body(b"\x7e" + body()[1:]), INVALID),
    "an unterminated record length": (with_body(b"\xff" * 20), INVALID),
    "a varint that is too long": (with_body(b"\x80" * 12 + b"\1"), INVALID),
}
BAD.update(
    {
        f"invalid {batches.NAMES[number]} data": (
            with_body(b"junk" * 9, Attributes=number),
            INVALID,
        )
        for number in range(1, 5)
    }
)
BAD.update(
    {
        f"truncated {batches.NAMES[number]} data": (
            batches.build(ONE * 9, number, pack=lambda raw, n=number: batches.PACK[n](raw)[:-5]),
            INVALID,
        )
        for number in range(1, 5)
        if batches.available(number)
    }
)


def bomb(number):
    """Returns a small batch that decompresses to a 70 MB record."""
    value = batches.write_record(0, (NOW, None, bytes(70 << 20), []), NOW)
    return with_body(batches.PACK[number](value), Attributes=number)


# ---- batches ------------------------------------------------------------------------------------


def produce_log_lines(bus):
    return [line for line in bus.busd.err().splitlines() if "Produce request from" in line]


@with_bus()
def test_invalid_batches(bus, client):
    """Each invalid batch is rejected and logged, and the next batch of the request is appended."""
    topic_id = fixture.create(client, "t", 2)
    end = 0
    for what, (records, error) in BAD.items():
        response = client.call(
            "Produce",
            9,
            Acks=1,
            TimeoutMs=10000,
            TopicData=[{"Name": "t", "PartitionData": [
                {"Index": 0, "Records": records}, {"Index": 1, "Records": GOOD},
            ]}],
        )  # fmt: skip
        bad, good = response["Responses"][0]["PartitionResponses"]
        assert (bad["ErrorCode"], good["ErrorCode"], good["BaseOffset"]) == (error, 0, end), (
            what,
            bad,
            good,
        )
        assert bad["BaseOffset"] == -1 and bad["ErrorMessage"], (what, bad)
        end += 1
    expect_fields(fetch(client, "t", topic_id), {"HighWatermark": 0, "Records": b""})
    expect_fields(fetch(client, "t", topic_id, partition=1), {"HighWatermark": end})
    logged = produce_log_lines(bus)
    assert (
        logged and "topic t partition 0" in logged[0] and client.where() in logged[0]
    ), bus.busd.tail()
    for records, _ in list(BAD.values()) * 5:
        data = [{"Name": "t", "PartitionData": [{"Index": 0, "Records": records}]}]
        client.call("Produce", 9, Acks=1, TimeoutMs=10000, TopicData=data)
    assert len(produce_log_lines(bus)) <= 2 * len(logged), "the log is flooded"
    with fixture.connect(bus) as other:
        produce(client, "t", GOOD + GOOD)
        logged = produce_log_lines(bus)
        # On the Unix socket, both are one process, which would repeat the same failure.
        produce(other, "t", GOOD + GOOD, partition=int(other.where() == client.where()))
        assert (
            len(produce_log_lines(bus)) == len(logged) + 1
        ), "one client's errors suppress another's"


@with_bus()
def test_each_error_is_logged(bus, own):
    """Each kind of invalid batch is logged with the address."""
    fixture.create(own, "t", max_message_bytes=5 << 20)
    for number, (records, error) in enumerate((
        BAD["magic 3"],
        BAD["CRC"],
        BAD["codec 5"],
        (bomb(batches.GZIP), TOO_LARGE),
        (batches.build([(NOW, None, bytes(2 << 20), [])]), TOO_LARGE_LIST),
    )):  # fmt: skip
        with fixture.connect(bus) as client:
            expect_fields(produce(client, "t", records), {"ErrorCode": error})
            assert len(produce_log_lines(bus)) == number + 1, (error, produce_log_lines(bus))
            assert (
                client.where() in produce_log_lines(bus)[-1]
                and "topic t partition 0" in produce_log_lines(bus)[-1]
            )


@with_bus()
def test_sizes(bus, client):
    """A batch that is too large is rejected."""
    fixture.create(client, "t", max_message_bytes=200)
    fixture.create(client, "segment", max_message_bytes=5 << 20)
    for count, error in ((100, NONE), (300, TOO_LARGE)):
        expect_fields(
            produce(client, "t", batches.build([(NOW, None, bytes(count), [])])),
            {"ErrorCode": error},
        )
    large = batches.build([(NOW, None, bytes(2 << 20), [])])
    expect_fields(produce(client, "segment", large), {"ErrorCode": TOO_LARGE_LIST})


def peak_rss(bus):
    """Returns busd's peak resident memory, in bytes."""
    status = open(f"/proc/{bus.busd.pid}/status", encoding="ascii").read()
    return int(status.split("VmHWM:")[1].split()[0]) * 1024


@with_bus()
def test_bombs(bus, client):
    """A batch that decompresses to a huge size is rejected without being held in memory."""
    fixture.create(client, "t")
    produce(client, "t", GOOD)
    for number in range(1, 5):
        if not batches.available(number):
            continue
        raw = bomb(number)
        if len(raw) > 1 << 20:
            continue
        row = produce(client, "t", raw)
        assert row["ErrorCode"] == TOO_LARGE and "decompress" in row["ErrorMessage"], row
    if os.environ.get("SANITIZED") != "yes":  # a sanitizer keeps freed memory for a while
        assert peak_rss(bus) < 128 << 20, peak_rss(bus)


@with_bus()
def test_zstd_in_old_versions(bus, own):
    """A zstd batch is rejected before Produce v7."""
    fixture.create(own, "t")
    for version, client in each_version(bus, "Produce"):
        error = produce(client, "t", batches.build(ONE, batches.ZSTD), version)["ErrorCode"]
        assert error == (NO_CODEC if version < 7 else NONE), (version, error)


@with_bus()
def test_topic_constraints(bus, own):
    """Records that violate a topic's constraints are identified.

    A missing key in a compacted topic, or a timestamp out of range, is reported per record."""
    fixture.create(own, "compacted", cleanup_policy="compact")
    fixture.create(own, "timely", message_timestamp_before_max_ms=3600000 * 3)
    old = (NOW - 3600000 * 9, b"k", b"", [])
    for version, client in each_version(bus, "Produce"):
        for topic, records, error, index in (
            ("compacted", ONE + [(NOW, None, b"v", [])], INVALID, 1),
            ("timely", [old, *ONE], BAD_TIME, 0),
        ):
            for number in (batches.NONE, batches.GZIP):
                row = produce(client, topic, batches.build(records, number), version)
                expect_fields(row, {"ErrorCode": error, "BaseOffset": -1})
                if version >= 8:
                    (found,) = row["RecordErrors"]
                    assert found["BatchIndex"] == index and found["BatchIndexErrorMessage"], found


@with_bus()
def test_acks(bus, client):
    """An invalid value of acks is rejected."""
    fixture.create(client, "t")
    for wrong in (2, -2, 17):
        expect_fields(produce(client, "t", GOOD, acks=wrong), {"ErrorCode": 21, "BaseOffset": -1})


# ---- frames -------------------------------------------------------------------------------------


@with_bus()
def test_frames(bus, client):
    """A malformed frame is logged and closes only its own connection."""
    api = codec.APIS["Metadata"]
    good = client.header(3, 9, 1, True) + codec.encode(api, 9, {"Topics": [{"Name": "t"}]})
    malformed = {
        "an unknown key": client.header(9999, 0, 1, False),
        "a negative key": client.header(-1, 0, 1, False),
        "an unsupported version": client.header(3, 14, 1, True),
        "a negative version": client.header(3, -1, 1, False),
        "nothing": b"",
        "half a header": good[:6],
        "a client id that extends past the end": struct.pack(">hhih", 3, 1, 1, 30000) + b"x",
        "a negative client id length": struct.pack(">hhih", 3, 1, 1, -2) + b"\x7f" * 20,
        "a count that extends past the end": client.header(3, 9, 1, True)
        + b"\xff\xff\xff\xff\x07\0\0\0\0",
        "an unterminated varint": client.header(3, 9, 1, True) + b"\xff" * 12,
        "null in a field that is not nullable": client.header(3, 0, 1, False) + b"\xff\xff\xff\xff",
        "tags that are not ascending": good[:-1] + b"\2\5\0\5\0",
        "a tag that extends past the end": good[:-1] + b"\1\5\x7f",
        "ApiVersions with a version below 0": client.header(18, -1, 1, False),
    }
    for length in range(11, len(good)):
        malformed[f"truncated at {length}"] = good[:length]
    for what, raw in malformed.items():
        with fixture.connect(bus) as other:
            other.send_frame(raw)
            assert other.is_closed(), what
    for size in (-1, -(1 << 31), 104857601, 0x7FFFFFFF):
        with fixture.connect(bus) as other:
            other.link.sendall(struct.pack(">i", size))
            assert other.is_closed(), size
    assert client.call("ApiVersions", 0)["ErrorCode"] == 0
    logged = bus.busd.err()
    assert 'unknown request (API key 9999 version 0) from client id "wire"' in logged, logged


@with_bus()
def test_partial_frames(bus, client):
    """A client that stops in the middle of a frame does not block others."""
    waiting = fixture.connect(bus)
    waiting.link.sendall(struct.pack(">i", 5000) + waiting.header(3, 9, 1, True))
    bytewise = fixture.connect(bus)
    frame = bytewise.header(18, 0, 5, False)
    for byte in struct.pack(">i", len(frame)) + frame:
        bytewise.link.sendall(bytes([byte]))
        assert client.call("ApiVersions", 0)["ErrorCode"] == 0
    assert bytewise.receive_frame()[:4] == b"\0\0\0\5"
    waiting.close()
    bytewise.close()


@with_bus()
def test_pipelined(bus, client):
    """Pipelined requests get their responses in order, even if an invalid request follows them."""
    fixture.create(client, "t")
    for i in range(50):
        client.send("Produce", 3 + i % 9, Acks=1, TimeoutMs=1000, TopicData=[
            {"Name": "t", "PartitionData": [{"Index": 0, "Records": GOOD}]}])  # fmt: skip
        client.send("ListOffsets", 1 + i % 10, Topics=[
            {"Name": "t", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}])  # fmt: skip
    client.send_frame(client.header(9999, 0, 1, False))
    for i in range(50):
        assert client.receive()["Responses"][0]["PartitionResponses"][0]["BaseOffset"] == i
        assert client.receive()["Topics"][0]["Partitions"][0]["Offset"] == i + 1
    assert client.is_closed()
