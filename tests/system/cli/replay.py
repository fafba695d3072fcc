# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl replay`: the target receives the source's records in timestamp order and with
their original spacing.

The unit test for pacing checks the delays with a fake clock. The tests here use high speeds."""

import json
import os
import pty
import select
import signal
import subprocess
import time

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
OLD_MS = 1_700_000_000_000

bus = harness.Bus(settings=harness.SMALL_SEGMENTS)


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


def script(topic, lines, *settings):
    """Sends records with exact timestamps, nulls and headers through the worker."""
    path = bus.directory / f"{topic}.script"
    path.write_text("".join(line + "\n" for line in lines))
    with open(path, encoding="utf-8") as text:
        worker = bus.worker("script", topic, 0, 0, *settings, stdin=text)
        assert worker.wait() == 0, worker.tail()


def hexed(text):
    return text.encode().hex() or '""'


def create_source(topic, partitions=3, count=60):
    """Creates a topic with one record every 100 s across its partitions, with keys, headers and
    nulls."""
    bus.busctl("topic", "create", topic, "-p", str(partitions), "-c", "segment.bytes=1m")
    lines = []
    for i in range(count):
        value = "-" if i % 10 == 9 else hexed(f"value {i}")
        headers = " ".join(f"{hexed(f'name{j}')} {hexed(f'{i}')}" for j in range(i % 3))
        lines.append(f"{OLD_MS + i * 100_000} {hexed(f'key {i}')} {value} {headers}".strip())
    script(topic, lines)


def consumed(topic, *arguments):
    return bus.json("consume", "-e", *arguments, topic)


def by_partition(topic, *fields):
    """Returns the records of each partition in order, as tuples of `fields`."""
    rows = {}
    for row in consumed(topic):
        rows.setdefault(row["partition"], []).append(tuple(str(row[field]) for field in fields))
    return rows


def replay(*arguments, **options):
    return bus.json("replay", *arguments, **options)[0]


def expect_error(code, words, *arguments):
    done = bus.busctl("replay", *arguments, check=False)
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == code and not missing, (missing, done)


@pytest.mark.step
def test_copies():
    """A full-speed replay with the original timestamps copies the records and the topic
    settings."""
    create_source("src")
    bus.busctl("config", "set", "-t", "src", "retention.queues=workers")  # this is not copied
    summary = replay("src", "--into", "copy", "--create", "--speed", "max", "--keep-timestamps")
    assert summary["records"] == 60 and summary["done"] is True, summary
    assert summary["topics"] == [{"topic": "src", "into": "copy", "records": 60}], summary
    assert (summary["first"], summary["last"]) == (OLD_MS, OLD_MS + 59 * 100_000), summary
    assert summary["span_ms"] == 59 * 100_000 and summary["bytes"] > 60 * 10, summary
    fields = ("offset", "key", "value", "headers", "timestamp")
    assert len(by_partition("src", *fields)) == 3
    assert by_partition("copy", *fields) == by_partition("src", *fields)
    described = bus.json("topic", "describe", "copy")[0]
    assert described["settings"] == [
        {"name": "segment.bytes", "value": str(1 << 20), "default": False}
    ]
    # A second replay appends to the existing topic, which may have more partitions.
    bus.busctl("topic", "alter", "copy", "-p", "5")
    assert replay("src", "--into", "copy", "--create", "-s", "max", "--acks", "1")["records"] == 60
    assert len(consumed("copy")) == 120


@pytest.mark.step
def test_order():
    """Records arrive in timestamp order with their original spacing.

    Across all partitions of the target, records follow the order of the original timestamps."""
    bus.busctl("topic", "create", "ordered", "-p", "3")
    # Pacing gives each record a distinct timestamp, which reveals the order.
    before = int(time.time() * 1000)
    summary = replay("src", "--into", "ordered", "--speed", "100000", "--linger", "0")
    after = int(time.time() * 1000)
    rows = sorted(consumed("ordered"), key=lambda row: row["timestamp"])
    assert [row["key"] for row in rows] == [f"key {i}" for i in range(60)], rows
    # At this speed 100 s become 1 ms, so the new timestamps are 1 ms apart and start now.
    first = rows[0]["timestamp"]
    assert [row["timestamp"] - first for row in rows] == list(range(60)), rows
    assert before <= first <= after and summary["took_ms"] >= 59, (before, first, after, summary)


@pytest.mark.step
def test_ranges():
    """A replay selects records by time, by offset and by partition."""
    bus.busctl("topic", "create", "part", "-p", "3")

    def keys(*arguments):
        bus.busctl("topic", "delete", "-y", "part")
        summary = replay("src", "--into", "part", "--create", "-s", "max", *arguments)
        rows = consumed("part")
        assert summary["records"] == len(rows), (summary, len(rows))
        return sorted(int(row["key"].split()[1]) for row in rows)

    def at(i):
        return str(OLD_MS + i * 100_000)

    assert keys("--from", at(10), "--to", at(20)) == list(range(10, 20))
    assert keys("--from", at(50)) == list(range(50, 60))
    assert keys("--from", "beginning", "--to", "@" + at(5)) == list(range(5))
    assert keys("-o", f"@{at(10)}:@{at(12)}") == [10, 11]
    every = by_partition("src", "key")
    some = keys("-p", "1,2", "-o", "2:4")
    assert some == sorted(int(key.split()[1]) for p in (1, 2) for (key,) in every[p][2:4]), some
    # A shorter partition contributes what it has. It is an error if none reaches the range.
    bus.busctl("topic", "create", "uneven", "-p", "3")
    for partition, count in enumerate((5, 3, 1)):
        lines = [f"{OLD_MS + i} {hexed(f'{partition}.{i}')} -" for i in range(count)]
        script("uneven", lines, f"worker.partition={partition}")
    summary = replay("uneven", "--into", "uneven2", "--create", "-s", "max", "-o", "2:4")
    assert summary["records"] == 3, summary
    assert sorted(row["key"] for row in consumed("uneven2")) == ["0.2", "0.3", "1.2"]
    expect_error(
        1, ["uneven-0", "0 to 5", "offset 7 is out"], "uneven", "--into", "uneven2", "-o", "7:9"
    )
    expect_error(
        1, ["uneven-2", "0 to 1", "offset 2 is out"], "uneven", "--into", "uneven2", "-o", "2"
    )
    tail = keys("-o", "-1")
    assert tail == sorted(int(every[p][-1][0].split()[1]) for p in range(3)), tail
    # Records produced after the command starts are excluded, and an empty range is reported.
    done = bus.busctl("--json", "replay", "src", "--into", "part", "--from", "now")
    assert "nothing to replay" in done.stderr and '"records":0' in done.stdout, done


def test_decreasing_timestamps():
    """Timestamps that decrease or are missing do not delay the replay."""
    bus.busctl("topic", "create", "back")
    stamps = [OLD_MS + 500_000, OLD_MS, OLD_MS + 600_000, OLD_MS + 100, 0]
    script("back", [f"{stamp} - {hexed(str(i))}" for i, stamp in enumerate(stamps)])
    summary = replay("back", "--into", "back2", "--create", "--speed", "1000000")
    rows = consumed("back2")
    assert [row["value"] for row in rows] == ["0", "1", "2", "3", "4"], rows
    first = rows[0]["timestamp"]
    differences = [row["timestamp"] - first for row in rows[:4]]
    assert differences == [0, 0, 0, 0], differences
    assert summary["first"] == 0 and summary["last"] == OLD_MS + 600_000, summary


def test_codecs():
    """Compressed and large records.

    Replays between compressed topics, with large values and many segments."""
    bus.busctl("topic", "create", "packed", "-p", "2", "-c", "segment.bytes=1m")
    value = "ab" * 30_000
    script(
        "packed",
        [f"{OLD_MS + i} {hexed(str(i))} {value}" for i in range(100)],
        "compression.type=zstd",
    )
    replay("packed", "--into", "packed2", "--create", "-s", "max", "--compression", "lz4")
    replay("packed", "--into", "packed3", "--create", "-s", "1000", "-X", "batch.size=100k")
    fields = ("offset", "key", "value")
    assert by_partition("packed2", *fields) == by_partition("packed", *fields)
    assert by_partition("packed3", *fields) == by_partition("packed", *fields)


@pytest.mark.step
def test_dry_run():
    """A dry run counts and changes nothing."""
    summary = replay("src", "--into", "nowhere", "--create", "--dry-run", "--speed", "100")
    assert (
        summary["records"] == 60
        and summary["span_ms"] == 5_900_000
        and summary["takes_ms"] == 59_000
    ), summary
    assert summary["done"] is False, "a dry run must not report completion"
    assert "nowhere" not in [row["topic"] for row in bus.json("topic", "list")]
    text = bus.busctl("replay", "src", "--into", "copy", "-n").stdout
    assert "records:" in text and "takes ms: 5900000" in text, text
    expect_error(1, ["nowhere", "--create"], "src", "--into", "nowhere", "-n")


@pytest.mark.step
def test_bad_input():
    """Invalid arguments are rejected."""
    expect_error(2, ["src", "into itself"], "src", "--into", "src")
    expect_error(2, ["missing --into"], "src")
    expect_error(2, ["missing topic name"], "--into", "copy")
    expect_error(1, ["none-such"], "none-such", "--into", "copy")
    expect_error(1, ["none-such", "--create"], "src", "--into", "none-such")
    for speed in ("0", "-1", "nan", "fast", "1e9", ""):
        expect_error(
            2, ["--speed", "invalid speed", "max"], "src", "--into", "copy", "--speed", speed
        )
    expect_error(
        2,
        ["the end -2h is before the start -1h"],
        "src",
        "--into",
        "copy",
        "--from",
        "-1h",
        "--to",
        "-2h",
    )
    expect_error(2, ["the end 5 is before the start 10"], "src", "--into", "copy", "-o", "10:5")
    expect_error(2, ["cannot be combined"], "src", "--into", "copy", "-o", "1:5", "--from", "-1h")
    expect_error(2, ["expected a time", "-o FROM:TO"], "src", "--into", "copy", "--from", "10")
    expect_error(2, ["invalid time"], "src", "--into", "copy", "--to", "teatime")
    expect_error(2, ["acks"], "src", "--into", "copy", "--acks", "2")
    bus.busctl("topic", "create", "narrow", "-p", "2")
    expect_error(
        1, ["narrow has only 2 partitions", "partition 2 of src", "-p 3"], "src", "--into", "narrow"
    )
    assert replay("src", "-p", "0-1", "--into", "narrow", "-s", "max")["records"] > 0
    expect_error(1, ["0 to 2"], "src", "-p", "7", "--into", "copy")
    # Offsets out of range are an error; the range is not adjusted.
    expect_error(1, ["offset"], "src", "-o", "900000", "--into", "copy")


def test_target_rejects():
    """A rejected record stops the replay and is identified."""
    bus.busctl("topic", "create", "mixed")
    script("mixed", [f"{OLD_MS} {hexed('k')} {hexed('a')}", f"{OLD_MS + 1} - {hexed('b')}"])
    bus.busctl("topic", "create", "compacted", "-c", "cleanup.policy=compact")
    done = bus.busctl("--json", "replay", "mixed", "--into", "compacted", check=False)
    assert done.returncode == 1 and "mixed-0 offset 1" in done.stderr, done
    assert '"records":1,"bytes":2' in done.stdout and '"done":false' in done.stdout, done
    assert len(consumed("compacted")) == 1


@pytest.mark.step
def test_interrupted():
    """A signal stops the replay, which reports its count.

    A signal during a year-long wait: the records that were due have arrived and are counted."""
    bus.busctl("topic", "create", "slow", "-p", "3")
    late = [f"{OLD_MS + 365 * 86_400_000} - {hexed('x')}"]
    # A record that is not due yet blocks only its own partition.
    script("slow", [f"{OLD_MS} - -"] + late + late, "worker.partition=0")
    script("slow", [f"{OLD_MS + i} - -" for i in (2, 3)] + late, "worker.partition=1")
    script("slow", [f"{OLD_MS + i} - -" for i in (1, 4)], "worker.partition=2")
    bus.busctl("topic", "create", "slow2", "-p", "3")
    for number in (signal.SIGINT, signal.SIGTERM):
        arguments = [BUSCTL, "--socket", bus.socket, "--json", "replay", "slow", "--into", "slow2"]
        have = len(consumed("slow2"))
        process = bus.spawn(arguments, "replay", env=bus.environment())
        harness.until(
            lambda h=have: len(consumed("slow2")) == h + 5, "five records", detail=process.tail
        )
        assert process.alive(), process.tail()
        process.signal(number)
        assert process.wait() == 1, process.tail()
        assert "interrupted after 5 records" in process.err(), process.tail()
        summary = json.loads(process.out())
        assert summary["records"] == 5 and not summary["done"], summary
        assert summary["goes_on"] == [
            {"topic": "slow", "partition": p, "offset": o} for p, o in enumerate((1, 2, 2))
        ], summary


@pytest.mark.step
def test_progress():
    """On a terminal, a progress line shows the position and the time until the next record."""
    end, other = pty.openpty()
    command = [str(BUSCTL), "--socket", str(bus.socket), "replay", "slow", "--into", "slow2"]
    popen = subprocess.Popen(
        command, stdin=other, stdout=subprocess.DEVNULL, stderr=other, env=bus.environment()
    )
    os.close(other)
    shown = b""
    deadline = time.monotonic() + harness.TIMEOUT_S
    while b"next in 364d 23h" not in shown:
        assert time.monotonic() < deadline and popen.poll() is None, shown
        if select.select([end], [], [], 1)[0]:
            shown += os.read(end, 65536)
    assert b"replayed 5 records" in shown and b"62 %" in shown and b"at 2023-11-1" in shown, shown
    popen.send_signal(signal.SIGINT)
    assert popen.wait(harness.TIMEOUT_S) == 1
    os.close(end)


def test_busd_restarts():
    """busd restarts during a replay.

    busd is killed and restarted while the replay waits for its next record."""
    bus.busctl("topic", "create", "gap", "-p", "2")
    lines = [f"{OLD_MS + i} {hexed(str(i))} {hexed('v')}" for i in range(20)]
    # All records are in one partition, and must stay there regardless of their keys.
    script("gap", lines + [f"{OLD_MS + 86_400_000} - -"], "worker.partition=1")
    bus.busctl("topic", "create", "gap2", "-p", "2")
    arguments = [
        BUSCTL,
        "--socket",
        bus.socket,
        "--json",
        "replay",
        "gap",
        "--into",
        "gap2",
        "-s",
        "20000",
    ]
    process = bus.spawn(arguments, "replay", env=bus.environment())
    harness.until(lambda: len(consumed("gap2")) >= 20, "twenty records", detail=process.tail)
    bus.kill()
    bus.start()
    assert process.wait() == 0, process.tail()
    assert '"records":21' in process.out(), process.tail()
    assert by_partition("gap2", "key", "value") == by_partition("gap", "key", "value")


def test_source_is_truncated():
    """A truncated source is not replayed as zeros."""
    bus.busctl("topic", "create", "cut")
    script("cut", [f"{OLD_MS + i * 1000} - {hexed('v')}" for i in range(4)])
    bus.busctl("topic", "create", "cut2")
    process = bus.spawn([BUSCTL, "--socket", bus.socket, "replay", "cut", "--into", "cut2"], "cut")
    harness.until(lambda: consumed("cut2"), "a record", detail=process.tail)
    os.truncate(min(bus.partition_dir("cut").glob("0*.log")), 0)
    assert process.wait() == 0, process.tail()
    assert [row["value"] for row in consumed("cut2")] == ["v"] * 4


def test_busd_shuts_down_cleanly():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
