# SPDX-License-Identifier: Apache-2.0
"""Tests busctl's commands and options against a real busd, with text and JSON output. See
log_files.py for `busctl log`."""

import base64
import json
import os
import pathlib
import re
import signal
import subprocess
import time

import harness
import pytest
from harness import expect_failure

LINES = [f"key{i % 7}:value {i}" for i in range(500)]
TEXT = "".join(line + "\n" for line in LINES)
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
HOUR_MS = 3600 * 1000

bus = harness.Bus()


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.settings.update(harness.SMALL_SEGMENTS)
        bus.start()
        yield


def consumed(topic, *arguments):
    """Returns the topic's records as JSON objects."""
    return bus.json("consume", "-e", *arguments, topic)


def create(topic, *arguments):
    bus.busctl("topic", "create", topic, *arguments)
    return topic


def script(topic, lines, *settings):
    """Sends records with exact timestamps, nulls and headers through the worker."""
    path = bus.directory / f"{topic}.script"
    path.write_text("".join(line + "\n" for line in lines))
    with open(path, encoding="utf-8") as text:
        worker = bus.worker("script", topic, 0, 0, *settings, stdin=text)
        assert worker.wait() == 0, worker.tail()


# ---- topics -------------------------------------------------------------------------------------


def test_topics():
    """Topic create, list, describe."""
    done = bus.busctl("topic", "create", "orders", "-p", "4", "-c", "retention.ms=3600000")
    assert done.stdout == "topic orders: created\n" and done.stderr == ""
    bus.busctl("topic", "create", "one", "two")
    listed = bus.json("topic", "list")
    assert [(row["topic"], row["partitions"]) for row in listed] == [
        ("one", 1),
        ("orders", 4),
        ("two", 1),
    ]
    assert len({row["id"] for row in listed}) == 3
    text = bus.busctl("topic", "list").stdout
    assert all(name in text for name in ("orders", "one", "two")), text
    assert text.split()[:5] == ["TOPIC", "PARTITIONS", "RECORDS", "SIZE", "one"], text
    one = bus.json("topic", "describe", "orders")[0]
    assert one["topic"] == "orders" and one["partition_count"] == 4, one
    expected = {"start_offset": 0, "end_offset": 0, "durable_offset": 0}
    for number, row in enumerate(one["partitions"]):
        assert row["partition"] == number and row.items() >= expected.items(), row
    assert one["settings"] == [{"name": "retention.ms", "value": "3600000", "default": False}], one
    everything = bus.json("topic", "describe", "--all", "orders", "one")
    assert [row["topic"] for row in everything] == ["orders", "one"]
    assert len(everything[0]["settings"]) > 15
    assert "retention.ms" in bus.busctl("topic", "describe", "orders").stdout


def test_topic_list():
    """Topic list shows records and sizes, and internal topics only on request."""
    with harness.Bus() as own:
        own.start()
        own.busctl("topic", "create", "listed", "-p", 2)
        for partition in 0, 1:
            own.busctl("produce", "-p", partition, "listed", stdin=("x" * 1000 + "\n") * 3)
        own.busctl("consume", "-G", "g", "-e", "listed")
        own.busctl("topic", "delete-records", "-y", "listed", "--before", "offset", 1)

        (row,) = own.json("topic", "list")
        assert (row["topic"], row["records"]) == ("listed", 4) and 4000 < row["bytes"] < 7000, row
        assert row["id"] not in own.busctl("topic", "list").stdout

        text = own.busctl("topic", "list", "--all").stdout
        assert "__consumer_offsets" in text and row["id"] in text and " KiB" in text, text


def test_topic_alter():
    """Topic alter."""
    create("altered")
    bus.busctl(
        "topic", "alter", "altered", "-c", "segment.ms=60000", "-c", "retention.bytes=1g", "-p", "3"
    )
    one = bus.json("topic", "describe", "altered")[0]
    settings = {row["name"]: row["value"] for row in one["settings"]}
    assert one["partition_count"] == 3, one
    assert settings == {"segment.ms": "60000", "retention.bytes": str(1 << 30)}, settings
    bus.busctl("topic", "alter", "altered", "-c", "segment.ms")
    one = bus.json("topic", "describe", "altered")[0]
    assert [row["name"] for row in one["settings"]] == ["retention.bytes"], one
    bus.busctl("produce", "-p", "2", "altered", stdin="to the new partition\n")
    assert consumed("altered")[0]["partition"] == 2
    expect_failure(bus.busctl("topic", "alter", "altered", check=False), 2, "-c", "-p")
    expect_failure(
        bus.busctl("topic", "alter", "altered", "-p", "2", check=False), 1, "altered", "3"
    )
    done = bus.busctl(
        "topic", "alter", "altered", "-c", "segment.ms=5", "-c", "nonsense=1", check=False
    )
    expect_failure(done, 1, "nonsense")
    one = bus.json("topic", "describe", "altered")[0]
    assert [row["name"] for row in one["settings"]] == [
        "retention.bytes"
    ], "the change must be atomic"


def test_topic_delete():
    """Topic delete."""
    create("goes", "stays")
    bus.busctl("produce", "goes", stdin="x\n")
    # Standard input is not a terminal, so there is no prompt.
    bus.busctl("topic", "delete", "goes")
    names = [row["topic"] for row in bus.json("topic", "list")]
    assert "goes" not in names and "stays" in names, names
    harness.until(lambda: not bus.partition_dir("goes").exists(), "the deletion of the files")
    create("goes")
    assert consumed("goes") == [], "a recreated topic must be empty"
    done = bus.busctl("topic", "delete", "--yes", "goes", "unknown", "stays", check=False)
    expect_failure(done, 1, "unknown")
    names = [row["topic"] for row in bus.json("topic", "list")]
    assert "goes" not in names and "stays" not in names, names


def test_topic_compact():
    """Topic compact."""
    create("compacted", "-p", "2", "-c", "cleanup.policy=compact")
    for _ in range(3):
        bus.busctl("produce", "-k", ":", "-p", "0", "compacted", stdin=TEXT)
    rows = bus.json("topic", "compact", "compacted")
    assert [row["partition"] for row in rows] == [0, 1], rows
    first = rows[0]
    assert first["result"] == "compacted" and first["clean_offset"] == 1500, rows
    assert (
        first["records_removed"] == 1500 - 7 and first["bytes_after"] < first["bytes_before"]
    ), rows
    assert rows[1]["result"] == "nothing to do" and rows[1]["records_removed"] == 0, rows
    left = {row["key"]: row["value"] for row in consumed("compacted")}
    assert left == dict(line.split(":") for line in LINES), left
    assert len(consumed("compacted")) == 7
    (again,) = bus.json("topic", "compact", "-p", "0", "compacted")
    assert (
        again["result"] in ("compacted", "nothing to do") and again["records_removed"] == 0
    ), again
    bus.busctl("produce", "-k", ":", "-p", "1", "compacted", stdin=TEXT)
    (requested,) = bus.json("topic", "compact", "-p", "1", "--no-wait", "compacted")
    assert requested["partition"] == 1 and requested["result"] in ("requested", "compacted")
    bus.busctl("topic", "compact", "compacted")
    assert len(consumed("compacted", "-p", "1")) == 7
    assert bus.busctl("topic", "compact", "compacted").stdout.count("\n") == 3
    create("kept")
    # Following the hint deletes records, so both the message and the setting's help warn of it.
    expect_failure(
        bus.busctl("topic", "compact", "kept", check=False),
        1,
        "kept",
        "cleanup.policy",
        "without a key",
    )
    assert "without a key" in bus.busctl("config", "explain", "cleanup.policy").stdout
    expect_failure(
        bus.busctl("topic", "compact", "unknown", check=False),
        1,
        "topic unknown does not exist",
        "topic create",
    )
    expect_failure(
        bus.busctl("topic", "compact", "-p", "2", "compacted", check=False),
        1,
        "compacted",
        "partition 2",
    )
    expect_failure(bus.busctl("topic", "compact", "-p", "x", "compacted", check=False), 2, "-p 'x'")
    expect_failure(bus.busctl("topic", "compact", check=False), 2, "topic")


def test_topic_compact_status():
    """Topic compact --status.

    --status reports current and past compactions without starting one."""
    create("watched", "-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1")

    def states(*topics):
        return bus.json("topic", "compact", "--status", *topics)

    (initial,) = states("watched")
    assert (initial["state"], initial["ended"], initial["failure"]) == ("idle", -1, None), initial
    for _ in range(2):
        bus.busctl("produce", "-k", ":", "watched", stdin=TEXT)
    (done,) = bus.json("topic", "compact", "watched")
    bus.busctl("produce", "-k", ":", "watched", stdin=TEXT)
    (row,) = states("watched")
    same = ("clean_offset", "records_removed", "bytes_before", "bytes_after")
    assert done["records_removed"] > 0 and [row[key] for key in same] == [
        done[key] for key in same
    ], row
    assert row["state"] == "idle" and row["ended"] > 0 and row["bytes_total"] is None, row
    assert states("watched") == [row], "--status must not start a compaction"
    # Without a topic name, exactly the compacted topics are listed.
    create("unwatched")
    every = {row["topic"] for row in states()}
    assert "watched" in every and "unwatched" not in every, every
    assert [row["topic"] for row in states("unwatched", "watched")] == ["unwatched", "watched"]
    assert "watched" in bus.busctl("topic", "compact", "--status").stdout
    expect_failure(
        bus.busctl("topic", "compact", "--status", "unknown", check=False),
        1,
        "topic unknown does not exist",
    )


def test_topic_compact_status_corrupt():
    """A broken partition does not hide the others."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as other:
        other.start()
        for topic, partitions in (("large", "3"), ("small", "1")):
            other.busctl("topic", "create", topic, "-p", partitions, "-c", "cleanup.policy=compact")
        # A partition's directory is created on first use.
        other.partition_dir("large", 1).write_text("not a directory")
        rows = other.json("topic", "compact", "--status")
        states = [(row["topic"], row["partition"], row["state"]) for row in rows]
        large = [("large", 0, "idle"), ("large", 1, "unknown"), ("large", 2, "idle")]
        assert states == [*large, ("small", 0, "idle")], rows
        assert [bool(row["failure"]) for row in rows] == [False, True, False, False], rows
        # Without a topic name, -p selects that partition of every topic that has it.
        (row,) = other.json("topic", "compact", "--status", "-p", "2")
        assert (row["topic"], row["partition"]) == ("large", 2), row
        done = other.busctl("topic", "compact", "--status", "-p", "2", "small", check=False)
        expect_failure(done, 1, "small", "partition 2")
        expect_failure(other.busctl("topic", "compact", "large", check=False), 1, "large-1")


# ---- produce and consume ------------------------------------------------------------------------


def test_round_trip():
    """Produce and consume."""
    create("lines")
    done = bus.json("produce", "lines", stdin=TEXT)
    assert done == [{"records": 500, "without_key": 0, "done": True}], done
    assert bus.busctl("consume", "-e", "lines").stdout == TEXT
    rows = consumed("lines")
    assert [row["offset"] for row in rows] == list(range(500))
    assert [row["value"] for row in rows] == LINES
    assert all(
        row["key"] is None and row["topic"] == "lines" and row["headers"] == [] for row in rows
    )
    now = time.time() * 1000
    assert all(now - HOUR_MS < row["timestamp"] <= now + 1000 for row in rows)


def test_last_line():
    """A last line without a newline."""
    create("last")
    bus.busctl("produce", "last", stdin="a\n\nb")
    assert [row["value"] for row in consumed("last")] == ["a", "", "b"]


def test_files():
    """Produce files."""
    create("files")
    paths = []
    for number in range(3):
        paths.append(bus.directory / f"file{number}")
        paths[-1].write_text(f"first of {number}\nsecond of {number}\n")
    bus.busctl("produce", "files", paths[0], "-", paths[2], stdin="from stdin\n")
    values = [row["value"] for row in consumed("files")]
    assert values == [
        "first of 0",
        "second of 0",
        "from stdin",
        "first of 2",
        "second of 2",
    ], values
    done = bus.busctl("produce", "files", paths[1], bus.directory / "missing", check=False)
    expect_failure(done, 1, str(bus.directory / "missing"))
    expect_failure(
        bus.busctl("produce", "files", bus.directory, check=False),
        1,
        str(bus.directory),
        "is a directory",
    )
    assert len(consumed("files")) == 5, "nothing must be sent if a file is missing"


def test_keys():
    """Produce -k."""
    create("keys", "-p", "4")
    bus.busctl("produce", "-k", ":", "keys", stdin=TEXT)
    rows = consumed("keys")
    assert sorted(f"{row['key']}:{row['value']}" for row in rows) == sorted(LINES)
    partitions = {}
    for row in rows:
        assert (
            partitions.setdefault(row["key"], row["partition"]) == row["partition"]
        ), "a key changed its partition"
    assert len(set(partitions.values())) > 1, partitions
    for partition in range(4):
        offsets = [row["offset"] for row in rows if row["partition"] == partition]
        assert offsets == list(range(len(offsets)))


def test_delimiters():
    """Produce -D."""
    create("stanzas")
    bus.busctl("produce", "-D", r"\n\n", "-k", r"\t", "stanzas", stdin="a\t1\n2\n\nb\t3\n\nc\t\x00")
    rows = consumed("stanzas")
    pairs = [(row["key"], row["value"]) for row in rows]
    assert pairs == [("a", "1\n2"), ("b", "3"), ("c", "\x00")], pairs
    expect_failure(bus.busctl("produce", "-D", r"\q", "stanzas", check=False), 2, r"\q")
    expect_failure(bus.busctl("produce", "-D", "", "stanzas", check=False), 2, "delimiter")


def test_headers_and_nulls():
    """Produce -H and -Z."""
    create("headers")
    bus.busctl(
        "produce",
        "-H",
        "a=1",
        "-H",
        "b=x=y",
        "-H",
        "empty=",
        "-Z",
        "-k",
        ":",
        "headers",
        stdin="k:v\nk:\n",
    )
    rows = consumed("headers")
    expected = [{"key": k, "value": v} for k, v in (("a", "1"), ("b", "x=y"), ("empty", ""))]
    assert all(row["headers"] == expected for row in rows), rows
    assert [row["value"] for row in rows] == ["v", None], rows
    expect_failure(bus.busctl("produce", "-H", "novalue", "headers", check=False), 2, "novalue")


def test_partition():
    """Produce -p and consume -p."""
    create("chosen", "-p", "3")
    bus.busctl("produce", "-p", "2", "chosen", stdin="a\nb\n")
    bus.busctl("produce", "-p", "0", "chosen", stdin="c\n")
    partitions = [(row["partition"], row["offset"], row["value"]) for row in consumed("chosen")]
    assert sorted(partitions) == [(0, 0, "c"), (2, 0, "a"), (2, 1, "b")], partitions
    assert [row["value"] for row in consumed("chosen", "-p", "0")] == ["c"]
    assert [row["value"] for row in consumed("chosen", "-p", "1-2")] == ["a", "b"]
    assert len(consumed("chosen", "-p", "0,2")) == 3
    done = bus.busctl("produce", "-p", "3", "chosen", stdin="d\n", check=False)
    expect_failure(done, 1, "chosen", "0 to 2")
    assert (
        "preceding" not in done.stderr
    ), "no record precedes the first, so the message must not mention any"
    expect_failure(bus.busctl("consume", "-p", "3", "-e", "chosen", check=False), 1, "3", "0 to 2")
    expect_failure(bus.busctl("consume", "-p", "x", "-e", "chosen", check=False), 2, "x")


def test_acks():
    """Produce --acks, --linger and -X."""
    create("acks")
    for acks_text in ("0", "1", "all"):
        bus.busctl("produce", "--acks", acks_text, "acks", stdin=acks_text + "\n")
    assert [row["value"] for row in consumed("acks")] == ["0", "1", "all"]
    state = bus.partitions("acks")[0]
    assert state["durable_offset"] == 3, state
    expect_failure(bus.busctl("produce", "--acks", "2", "acks", check=False), 2, "acks", "0|1|all")
    bus.busctl("produce", "--linger", "5", "-X", "batch.size=1k", "acks", stdin=TEXT)
    assert len(consumed("acks")) == 503
    expect_failure(
        bus.busctl("produce", "-X", "batch.sise=1k", "acks", check=False),
        2,
        "batch.sise",
        "batch.size",
    )
    expect_failure(bus.busctl("produce", "--linger", "x", "acks", check=False), 2, "linger.ms")


def test_compression():
    """Produce --compression."""
    for codec in CODECS:
        topic = create(f"codec-{codec}")
        done = bus.busctl(
            "produce", "--compression", codec, "-k", ":", topic, stdin=TEXT, check=False
        )
        if done.returncode != 0 and codec != "zstd":
            assert codec in done.stderr and "build" in done.stderr, done
            continue
        assert done.returncode == 0, done
        rows = consumed(topic)
        assert [f"{row['key']}:{row['value']}" for row in rows] == LINES, codec
        batches = bus.json("log", "dump", bus.partition_dir(topic))
        assert {row["codec"] for row in batches} == {codec}, batches
        assert all(row["crc_ok"] for row in batches)
    expect_failure(
        bus.busctl("produce", "--compression", "rar", "x", check=False),
        2,
        "compression.type",
        "zstd",
    )


def test_level_and_size_limit():
    """compression.level and max.unpacked.batch.bytes.

    compression.level affects the log size. A batch that decompresses beyond the limit is
    rejected."""
    text = pathlib.Path(__file__).read_text(encoding="utf-8")
    sizes = []
    for level in (1, 19):
        topic = create(f"level-{level}")
        settings = ("compression.type=zstd", f"compression.level={level}", "batch.size=1m")
        bus.busctl("produce", *(word for s in settings for word in ("-X", s)), topic, stdin=text)
        sizes.append(sum(row["bytes"] for row in bus.json("log", "dump", bus.partition_dir(topic))))
    assert sizes[1] < sizes[0], sizes
    limit = len(text) // 2
    done = bus.busctl(
        "consume", "-e", "-X", f"max.unpacked.batch.bytes={limit}", topic, check=False
    )
    expect_failure(done, 1, topic, f"decompress to more than {limit} bytes", "max.unpacked.batch")
    assert bus.busctl("consume", "-e", topic).stdout == text


def test_auto_create_topics():
    """A topic is created automatically only if both busd and the client allow it."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as other:
        other.start()
        yes = ("-X", "allow.auto.create.topics=true")
        expect_failure(other.busctl("produce", "new", stdin="x\n", check=False), 1, "new", "create")
        expect_failure(other.busctl("consume", "-e", "new", check=False), 1, "new", "create")
        assert other.json("topic", "list") == []
        other.busctl("produce", *yes, "new", stdin="x\n")
        assert other.busctl("consume", "-e", "new").stdout == "x\n"
        member = other.spawn(
            [other.program("busctl"), "--socket", other.socket, "consume", "-G", "g", "asked"]
            + list(yes),
            "member",
        )
        other.busd.until(
            lambda _: "asked" in [row["topic"] for row in other.json("topic", "list")], "the topic"
        )
        assert member.stop() == 0, member.tail()


def test_strict():
    """Produce with and without --strict."""
    create("strict")
    text = "a:1\nno key\nb:2\nneither\n"
    done = bus.busctl("produce", "-k", ":", "strict", stdin=text)
    assert (
        "2 records" in done.stderr and "record 2" in done.stderr and "--strict" in done.stderr
    ), done
    create("lenient")
    done = bus.busctl("produce", "-k", ":", "lenient", stdin="no key\n")
    assert "1 record without" in done.stderr, done
    pairs = [(row["key"], row["value"]) for row in consumed("strict")]
    assert pairs == [("a", "1"), (None, "no key"), ("b", "2"), (None, "neither")], pairs
    summary = bus.json("produce", "-k", ":", "strict", stdin=text)
    assert summary == [{"records": 4, "without_key": 2, "done": True}], summary
    done = bus.busctl("produce", "--strict", "-k", ":", "strict", stdin=text, check=False)
    expect_failure(done, 1, "record 2", "':'", "--strict")
    assert len(consumed("strict")) == 9, "only the record before the error must be sent"


# ---- start and end offsets ----------------------------------------------------------------------


def test_start_offsets():
    """Consume -o."""
    create("starts")
    now = int(time.time() * 1000)
    times = [now - 3 * HOUR_MS, now - 2 * HOUR_MS, now - HOUR_MS // 2, now]
    script("starts", [f"{ms} - {f'v{i}'.encode().hex()}" for i, ms in enumerate(times)])

    def values(start, *arguments):
        return [row["value"] for row in consumed("starts", "-o", start, *arguments)]

    every = ["v0", "v1", "v2", "v3"]
    assert values("beginning") == every
    assert values("end") == []
    assert values("0") == every and values("3") == ["v3"] and values("4") == []
    assert values("-1") == ["v3"] and values("-3") == every[1:] and values("-100") == every
    assert values("@-1h") == every[2:]
    assert values("@-2h30m") == every[1:]
    assert values("@-1w") == every
    assert values(f"@{times[1]}") == every[1:]
    assert values(f"@{times[1] + 1}") == every[2:]
    assert values(f"@{times[1] // 1000}") == every[1:]
    assert values("@now") == []
    stamp = time.strftime("@%Y-%m-%dT%H:%M:%SZ", time.gmtime(times[2] / 1000))
    assert values(stamp) == every[2:], stamp
    assert values("@2001-01-01") == every
    assert values("1", "-c", "2") == ["v1", "v2"]
    assert values("beginning", "-c", "0") == []
    for bad in ("@yesterday", "@-1x", "@2026-13-01", "first", "1x"):
        expect_failure(
            bus.busctl("consume", "-e", "-o", bad, "starts", check=False), 2, bad.lstrip("@")
        )


def test_ranges():
    """Consume -o with a range."""
    create("ranges")
    now = int(time.time() * 1000)
    times = [now - 3 * HOUR_MS, now - 2 * HOUR_MS, now - HOUR_MS // 2, now]
    script("ranges", [f"{ms} - {f'v{i}'.encode().hex()}" for i, ms in enumerate(times)])

    def values(range_, *arguments):
        # A range needs no -e: consume exits at its end.
        return [
            row["value"]
            for row in bus.json("consume", "-p", "0", "-o", range_, *arguments, "ranges")
        ]

    assert values("1:3") == ["v1", "v2"]
    assert values("2:2") == [] and values("2:100") == ["v2", "v3"]
    assert values("beginning:1") == ["v0"] and values("3:end") == ["v3"]
    assert values("-3:-1") == ["v1", "v2"] and values("1:-1") == ["v1", "v2"]
    assert values("@-1w:@-1h") == ["v0", "v1"]
    assert values("@-2h30m:@-20m") == ["v1", "v2"]
    assert values(f"@{times[0]}:@{times[2]}") == ["v0", "v1"], "the end is exclusive"
    assert values(f"@{times[1]}:@{now + HOUR_MS}") == ["v1", "v2", "v3"]
    assert values("@-1m:@-1m") == []
    stamps = [time.strftime("@%Y-%m-%dT%H:%M:%SZ", time.gmtime(ms / 1000)) for ms in times]
    assert values(f"{stamps[1]}:{stamps[2]}") == ["v1"], stamps
    assert values("0:3", "-c", "1") == ["v0"]
    bus.busctl("topic", "alter", "ranges", "-p", "2")
    both = bus.json("consume", "-o", "@-1w:@-1h", "ranges")
    assert [row["value"] for row in both] == ["v0", "v1"], "the other partition is empty"
    both = bus.json("consume", "-o", "1:3", "ranges")
    assert [row["value"] for row in both] == [
        "v1",
        "v2",
    ], "the other partition ends before the range"
    expect_failure(
        bus.busctl("consume", "-o", "7:9", "ranges", check=False), 1, "ranges-", "offset 7 is out"
    )
    text = bus.busctl("consume", "-p", "0", "-o", "beginning:2", "ranges").stdout
    assert text == "v0\nv1\n", text
    for bad in ("3:1", "-1:-3", "@-1h:@-2h", "end:1"):
        done = bus.busctl("consume", "-o", bad, "ranges", check=False)
        expect_failure(done, 2, "the end", "before the start")
    for bad in ("1:", ":1", "1:2:3", "@-1h:@", "@-1h:5"):
        expect_failure(bus.busctl("consume", "-o", bad, "ranges", check=False), 2, "expected")
    assert bus.worker("cut", "ranges", 0, 2).wait() == 0
    assert values("1:3") == ["v2"], "the remainder of the range"
    expect_failure(
        bus.busctl("consume", "-p", "0", "-o", "0:1", "ranges", check=False),
        1,
        "2 to 4",
        "offset 0 is out",
    )


def test_range_with_concurrent_writes():
    """Consume -o with a range while records arrive.

    A partition with no records in the range prints nothing, even if records arrive later."""
    create("meanwhile", "-p", "2")
    bus.busctl("produce", "-p", "0", "meanwhile", stdin="short\n")
    bus.busctl("produce", "-p", "1", "meanwhile", stdin="a\nb\nc\nd\ne\n")
    # The first mapping only queries the offsets.
    env = bus.environment(fault="before:mmap@meanwhile-1:2:stop")
    busctl = harness.BUILD / "tools/busctl/busctl"
    consumer = bus.spawn(
        [busctl, "--socket", bus.socket, "consume", "-o", "2:4", "meanwhile"], "consume", env=env
    )
    consumer.wait_stopped()  # partition 0 is assigned, partition 1 not yet
    bus.busctl("produce", "-p", "0", "meanwhile", stdin="late\n")
    consumer.signal(signal.SIGCONT)
    assert consumer.wait() == 0 and consumer.out() == "c\nd\n", consumer.tail()


def test_range_before_corruption():
    """Consume -o with a range that ends before corrupt data.

    Corruption past the range in one partition does not stop the others from being printed."""
    create("flawed", "-p", "2")
    for partition, lines in ("0", "a\n"), ("0", "flaw\n"), ("1", "b\n" * 5000):
        bus.busctl("produce", "-p", partition, "flawed", stdin=lines)
    with open(bus.partition_dir("flawed") / f"{0:020d}.log", "r+b") as file:
        file.seek(file.read(1 << 20).index(b"flaw"))
        file.write(b"F")
    assert bus.busctl("consume", "-e", "flawed", check=False).returncode == 1
    assert (
        sorted(bus.busctl("consume", "-o", "0:-1", "flawed").stdout.split()) == ["a"] + ["b"] * 4999
    )


def test_offset_out_of_range():
    """Consume -o with an offset out of range."""
    create("outside")
    bus.busctl("produce", "outside", stdin="a\nb\n")
    done = bus.busctl("consume", "-e", "-o", "7", "outside", check=False)
    expect_failure(done, 1, "outside-0", "0 to 2", "7", "start at an offset")
    coming = time.strftime("@%Y-%m-%d", time.localtime(time.time() + 48 * HOUR_MS / 1000))
    done = bus.busctl("consume", "-e", "-o", coming, "outside")
    assert done.stdout == "" and "is in the future" in done.stderr, done
    assert bus.busctl("consume", "-e", "-o", "@now", "outside").stderr == ""


def test_count_without_exit():
    """-c exits without -e, and waits if there are not enough records yet."""
    create("count")
    bus.busctl("produce", "count", stdin="a\nb\n")
    assert bus.busctl("consume", "-c", "1", "count").stdout == "a\n"
    busctl = harness.BUILD / "tools/busctl/busctl"
    waiting = bus.spawn(
        [busctl, "--socket", bus.socket, "consume", "-c", "3", "count"],
        "consume",
        env=bus.environment(),
    )
    waiting.wait_for_line("^b$")
    bus.busctl("produce", "count", stdin="c\nd\n")
    assert waiting.wait() == 0 and waiting.out() == "a\nb\nc\n", waiting.tail()


def test_follow_until_interrupted():
    """Consume waits for new records until it is interrupted."""
    create("follow")
    busctl = harness.BUILD / "tools/busctl/busctl"
    command = [busctl, "--socket", bus.socket, "consume", "-o", "end", "-J", "follow"]
    bus.busctl("produce", "follow", stdin="old\n")
    consumer = bus.spawn(command, "consume", env=bus.environment())

    def produce_and_read():
        bus.busctl("produce", "follow", stdin="new\n")
        return consumer.lines()

    rows = [
        json.loads(line)
        for line in harness.until(produce_and_read, "the consumer to print a record")
    ]
    assert all(row["value"] == "new" for row in rows), rows
    consumer.signal(2)
    assert consumer.wait() == 0, consumer.tail()


def test_formats():
    """Consume -f."""
    create("formats", "-p", "2")
    script("formats", ["1234 6b31 7631 6831 6131 6832 -", "5678 - -"], "worker.partition=1")
    text = bus.busctl(
        "consume", "-e", "-f", r"%t|%p|%o|%k|%s|%h|%T|%K|%S|%%|\t|\x41\n", "formats"
    ).stdout
    expected = "formats|1|0|k1|v1|h1=a1,h2=|1234|2|2|%|\t|A\nformats|1|1||||5678|-1|-1|%|\t|A\n"
    assert text == expected, text
    rows = consumed("formats", "-J")
    assert rows[0]["headers"] == [{"key": "h1", "value": "a1"}, {"key": "h2", "value": None}], rows
    assert (
        rows[0]["timestamp"] == 1234 and rows[1]["key"] is None and rows[1]["value"] is None
    ), rows
    for bad in ("%q", "abc%", r"\q"):
        expect_failure(
            bus.busctl("consume", "-e", "-f", bad, "formats", check=False), 2, bad[-2:].lstrip("c")
        )


def test_binary():
    """Binary keys and values.

    Arbitrary bytes are preserved. JSON output encodes invalid UTF-8 as base64."""
    create("binary")
    value = bytes(range(256))
    script("binary", [f"1 ff00 {value.hex()}"])
    row = consumed("binary")[0]
    assert base64.b64decode(row["value"]["base64"]) == value, row
    assert base64.b64decode(row["key"]["base64"]) == b"\xff\x00", row
    done = subprocess.run(
        [
            str(harness.BUILD / "tools/busctl/busctl"),
            "--socket",
            str(bus.socket),
            "consume",
            "-e",
            "binary",
        ],
        env=bus.environment(),
        capture_output=True,
        check=True,
    )
    assert done.stdout == value + b"\n"


def test_durable_only():
    """Consume --durable and -X."""
    create("durable")
    bus.busctl("produce", "durable", stdin="flushed\n")
    assert [row["value"] for row in consumed("durable", "--durable")] == ["flushed"]
    assert [row["value"] for row in consumed("durable", "-X", "check.crcs=true")] == ["flushed"]
    expect_failure(
        bus.busctl("consume", "-X", "check.crc=true", "durable", check=False), 2, "check.crcs"
    )


# ---- other commands -----------------------------------------------------------------------------


def test_bench():
    """Bench."""
    common = ("--runs", "1", "--count", "200")
    row = bus.json("bench", "latency", *common)[0]
    expected = ["bench", "size", "batch", "p50_ns", "p99_ns", "p999_ns", "floor_p50_ns"]
    assert list(row) == expected and row["bench"] == "latency" and row["size"] == 32, row
    row = bus.json("bench", "throughput", "--size", "50", "--batch", "10", *common)[0]
    expected = ["bench", "size", "batch", "msgs_per_s", "bytes_per_s", "floor_bytes_per_s"]
    assert list(row) == expected and (row["size"], row["batch"]) == (50, 10), row
    row = bus.json("bench", "durable", "--producers", "2", "--runs", "1", "--seconds", "1")[0]
    expected += ["producers", "p99_us", "floor_fdatasync_p99_us"]
    assert list(row) == expected + ["p50_us", "floor_fdatasync_p50_us"], row
    assert row["producers"] == 2 and all(v > 0 for v in row.values() if not isinstance(v, str)), row
    text = bus.busctl("bench", "throughput", *common).stdout
    assert re.search(r"\d", text) and "{" not in text, text
    row = bus.json("bench", "latency", "--floor-only", "--runs", "1")[0]
    assert row["floor_p50_ns"] > 0 and "p50_ns" not in row, row
    left = [row["topic"] for row in bus.json("topic", "list") if "bench" in row["topic"]]
    assert left == [], "a benchmark must delete its topics"


def test_config():
    """Config list and explain."""
    rows = bus.json("config", "list")
    scopes = {row["scope"] for row in rows}
    assert scopes >= {"topic", "busd", "client", "producer", "consumer"}, scopes
    assert list(rows[0]) == ["name", "scope", "type", "default", "range", "unit"], rows[0]
    only = bus.json("config", "list", "--scope", "topic")
    assert {row["scope"] for row in only} == {"topic"} and 0 < len(only) < len(rows)
    busd = {row["name"]: row for row in bus.json("config", "list", "--busd")}
    assert busd["log.segment.bytes"]["value"] == str(1 << 20), busd["log.segment.bytes"]
    assert not busd["log.segment.bytes"]["default"] and busd["num.partitions"]["default"]
    create("configured", "-c", "segment.ms=1h")
    topic = {row["name"]: row for row in bus.json("config", "list", "--topic", "configured")}
    assert (
        topic["segment.ms"]["value"] == str(HOUR_MS) and not topic["segment.ms"]["default"]
    ), topic
    assert topic["segment.bytes"]["value"] == str(
        1 << 20
    ), "busd's setting must be the topic's default"
    assert "retention.ms" in bus.busctl("config", "list").stdout
    expect_failure(bus.busctl("config", "list", "--scope", "x", check=False), 2, "x", "topic")
    row = bus.json("config", "explain", "retention.ms")[0]
    assert row["scope"] == "topic" and "records" in row["text"], row
    assert "Unix socket on which" in bus.busctl("config", "explain", "socket.path").stdout
    expect_failure(bus.busctl("config", "explain", "retention.mss", check=False), 1, "retention.ms")
    assert len(bus.json("config", "explain")) == len(rows)
    # The list has exactly the settings that busd accepts.
    assert {row["name"] for row in rows if row["scope"] == "busd"} == set(busd)
    row = bus.json("config", "explain", "log.segment.bytes")[0]
    assert row["default_of"] == "segment.bytes" and row["scope"] == "busd", row
    row = bus.json("config", "explain", "segment.bytes")[0]
    assert row["busd_setting"] == "log.segment.bytes", row


def test_status():
    """Status."""
    row = bus.json("status")[0]
    keys = ["version", "data_dir", "cluster_id", "node_id", "uptime_ms"]
    keys += ["partitions", "open_partitions", "connections", "listeners", "memory_bytes"]
    keys += ["problems"]
    assert list(row) == keys and row["data_dir"] == str(bus.data) and row["connections"] == 1, row
    assert 100_000 < row["memory_bytes"] < 1 << 32, row
    assert str(bus.data) in bus.busctl("status").stdout


COMMANDS = [
    ["topic", "create"],
    ["topic", "list"],
    ["topic", "describe"],
    ["topic", "alter"],
    ["topic", "compact"],
    ["topic", "delete"],
    ["produce"],
    ["consume"],
    ["export"],
    ["replay"],
    ["request"],
    ["reply"],
    ["work"],
    ["lock"],
    ["apply"],
    ["log", "dump"],
    ["log", "verify"],
    ["bench", "suite"],
    ["bench", "latency"],
    ["bench", "request"],
    ["bench", "queue"],
    ["bench", "transaction"],
    ["bench", "throughput"],
    ["bench", "durable"],
    ["config", "list"],
    ["config", "explain"],
    ["config", "set"],
    ["config", "unset"],
    ["cluster", "status"],
    ["cluster", "invite"],
    ["cluster", "tokens"],
    ["cluster", "revoke"],
    ["cluster", "drain"],
    ["cluster", "remove"],
    ["cluster", "recover"],
    ["sandbox"],
    ["status"],
    ["top"],
]


def test_help_texts():
    """Help and examples."""
    text = bus.busctl("--help").stdout
    assert len(text.splitlines()) <= 50 and max(map(len, text.splitlines())) <= 80, text
    rows = dict(re.findall(r"(?m)^  (\w+) +(.*(?:\n {15}.*)*)", text))
    first_words = bus.run(bus.program("busctl"), "__complete", "").stdout.split()
    assert set(rows) == set(first_words) - {"help"}, first_words

    for words in COMMANDS:
        assert all(word in rows[words[0]] for word in words[1:]), words
        one = bus.busctl(*words, "--help")
        assert "Examples:" in one.stdout and f"busctl {' '.join(words)}" in one.stdout, one
        assert one.stderr == "" and bus.busctl("help", *words).stdout == one.stdout
        assert all(len(line) <= 100 for line in one.stdout.splitlines()), one
        assert all(len(line) <= 80 for line in one.stdout.split("Examples:")[0].splitlines()), one
    for group in ("topic", "log", "bench", "config"):
        assert f"{group} " in bus.busctl(group, "--help").stdout
        assert bus.busctl(group, check=False).returncode == 2
    assert re.search(r"\d+\.\d+\.\d+", bus.busctl("--version").stdout)


def test_suggestions():
    """Typos produce suggestions.

    An error quotes the input and suggests what may have been meant."""
    for words, *expected in (
        ["list", "did you mean 'topic list' or 'group list' or '"],
        ["stop", "SIGTERM", "systemctl stop shmbus"],
        ["topics", "did you mean 'topic'?"],
        ["topic creat", "did you mean 'topic create'?"],
        ["publish t", "did you mean 'produce'?"],
        ["subscribe t", "did you mean 'consume'?"],
        ["pub t", "did you mean 'produce'?"],
        ["send t", "did you mean 'produce'?"],
        ["sub t", "did you mean 'consume'?"],
        ["tail t", "did you mean 'consume --offset -10 TOPIC'?"],
        ["consume --from-beginning t", "starts at the beginning by default"],
        ["produce --topic t", "give the name of the topic as an argument"],
        ["topic list --bootstrap-server localhost:9092", "the busd of its own host"],
        ["ping", "did you mean 'status'?"],
        ["table set t k v", "did you mean 'table put'?"],
        ["table del t k", "did you mean 'table delete'?"],
        ["queue info q", "did you mean 'queue describe'?"],
        ["console", "--set http.listener="],
        ["config get", "did you mean 'config list'?"],
        ["queue alter q", "did you mean 'config set --group QUEUE"],
        ["queue purge q", "did you mean 'queue reset QUEUE --to end"],
        ["restore", "missing a backup:"],
        ["restore monday", "missing a new data directory:"],
        ["topic xyzzy", "unknown command 'topic xyzzy'", "topic --help'"],
        ["consume --cuont 4 t", "unknown option --cuont: did you mean --count?"],
        ["consume --exit=1 t", "option --exit does not take a value"],
        ["consume --json -xe t", "unknown option -x:"],
        ["consume --count", "option --count requires a value"],
        ["consume -c -1 t", "invalid -c '-1': expected a number of at least 0"],
        ["replay --s 1", "--s is ambiguous"],
        ["-V", "unknown option -V"],
        ["top --" + "a" * 500, "unknown option --aaaa"],
    ):
        expect_failure(bus.busctl(*words.split(), check=False), 2, *expected)
    create("single")
    expect_failure(bus.busctl("consume", "-p", "3", "single", check=False), 1, "only partition 0")
    expect_failure(
        bus.busctl("topic", "compact", "single", check=False),
        1,
        "alter -c cleanup.policy=compact single",
    )


def test_usage_errors():
    """Usage errors."""
    for arguments, word in (
        (["topik"], "topic"),
        (["topic", "creat"], "topic create"),
        (["nothing-like-it"], "nothing-like-it"),
        (["topic", "list", "extra"], "extra"),
        (["topic", "create"], "missing"),
        (["consume", "--nonsense", "t"], "--nonsense"),
        (["consume", "-c"], "-c"),
        (["consume", "-c", "many", "t"], "many"),
        (["topic", "create", "t", "-c", "novalue"], "novalue"),
    ):
        done = bus.busctl(*arguments, check=False)
        expect_failure(done, 2, word)
        assert done.stdout == "", done
    assert bus.busctl(check=False).returncode == 2


def test_completion():
    """bash completion.

    Sources the script in bash and calls it as the shell would."""
    create("complete-me")
    path = bus.directory / "completion.bash"
    text = (harness.SOURCE / "tools/busctl/completion.bash.in").read_text()
    path.write_text(re.sub("@(SHM)?BUSCTL@", "busctl", text))
    directory = bus.directory / "path"
    directory.mkdir()
    (directory / "busctl").symlink_to(harness.BUILD / "tools/busctl/busctl")
    env = bus.environment(extra={"PATH": f"{directory}:{os.environ['PATH']}"})

    def candidates(*words):
        line = " ".join(f"'{word}'" for word in words)
        program = f'. "{path}"; COMP_WORDS=({line}); COMP_CWORD={len(words) - 1}; _shmbusctl; '
        program += 'printf "%s\\n" "${COMPREPLY[@]}"'
        done = bus.run("bash", "-c", program, env=env)
        assert done.returncode == 0 and not done.stderr, done
        return done.stdout.split()

    assert {"topic", "produce", "consume", "log", "bench", "config", "status"} <= set(
        candidates("busctl", "")
    )
    assert candidates("busctl", "pro") == ["produce"]
    assert candidates("busctl", "topic", "cr") == ["create"]
    assert "--compression" in candidates("busctl", "produce", "--")
    assert candidates("busctl", "produce", "--compression", "zs") == ["zstd"]
    found = candidates("busctl", "--socket", str(bus.socket), "consume", "complete")
    assert found == ["complete-me"], found
    assert candidates("busctl", "topic", "create", "-c", "retention.b") == ["retention.bytes="]
    assert "retention.ms" in candidates("busctl", "config", "explain", "retention")
    # bash splits words at '='; other shells keep name=value as one word.
    for words, expected in (
        (("topic", "create", "-c", "storage.type", "="), ["disk", "memory"]),
        (("topic", "create", "-c", "storage.type", "=", "m"), ["memory"]),
        (("topic", "create", "-c", "storage.type=m"), ["storage.type=memory"]),
        (("topic", "alter", "-c", "cleanup.policy", "=", "compact,d"), ["compact,delete"]),
        (("topic", "alter", "-c", "flush.on.ack", "=", ""), ["true", "false"]),
        (
            ("topic", "alter", "-c", "storage.type", "=", "disk", "-c", "retention.b"),
            ["retention.bytes="],
        ),
        (("consume", "-X", "auto.offset.reset", "=", "ear"), ["earliest"]),
        (("consume", "-X", "storage.type", "=", ""), []),
        (("topic", "alter", "-c", "retention.ms", "=", ""), []),
        (("group", "reset", "--to", ""), "beginning earliest end latest offset time shift".split()),
        (("consume", "-o", "l"), ["latest", "last"]),
        (("--socket", str(bus.socket), "topic", "rm", "complete"), ["complete-me"]),
    ):
        assert candidates("busctl", *words) == expected, (words, candidates("busctl", *words))
    bus.busctl("group", "reset", "--execute", "complete-us", "complete-me", "--to", "end")
    # any client can choose a group name
    for group in "complete;touch x", "complete$(id)", "complete\n:files":
        bus.busctl("group", "reset", "--execute", group, "complete-me", "--to", "end")
    where = ("busctl", "--socket", str(bus.socket), "group")
    assert candidates(*where, "describe", "compl") == ["complete-us"]
    assert candidates(*where, "reset", "--to", "offset", "5", "compl") == ["complete-us"]
    assert candidates(*where, "reset", "complete-us", "compl") == ["complete-me"]
    assert str(path) in candidates("busctl", "log", "verify", str(path)[:-3])


def test_broken_pipe():
    """It is not an error if the reader of standard output exits early."""
    create("pipe")
    bus.busctl("produce", "pipe", stdin="x" * 1000 + "\n" + TEXT * 20)
    busctl = harness.BUILD / "tools/busctl/busctl"
    line = f'set -o pipefail; "{busctl}" --socket "{bus.socket}" consume -e pipe | head -n 1'
    done = bus.run("bash", "-c", line)
    assert done.returncode == 0 and done.stderr == "" and done.stdout == "x" * 1000 + "\n", done
    # An idle consumer also exits when the pipe closes, although no write fails.
    create("quiet-pipe")
    bus.busctl("produce", "quiet-pipe", stdin="one\n")
    line = f'set -o pipefail; "{busctl}" --socket "{bus.socket}" consume quiet-pipe | head -n 1'
    done = bus.run("bash", "-c", line)
    assert done.returncode == 0 and done.stderr == "" and done.stdout == "one\n", done


def test_busd_shuts_down_cleanly():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
