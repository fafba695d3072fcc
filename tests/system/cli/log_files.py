# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl log dump` and `busctl log verify` on segment files written by a real busd."""

import json
import os
import shutil
import signal

import harness
import kafka_wire
import pytest
from harness import expect_failure

LINES = [f"key{i % 7}:value {i}" for i in range(500)]
TEXT = "".join(line + "\n" for line in LINES)

bus = harness.Bus()


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.settings.update(harness.SMALL_SEGMENTS)
        bus.start()
        yield


def one_segment(topic, *arguments):
    bus.busctl("topic", "create", topic, *arguments)
    bus.busctl("produce", "-X", "batch.size=2k", "--acks", "all", "-k", ":", topic, stdin=TEXT)
    # busd keeps modifying its directory, so copy only the file that no longer changes.
    name = f"{0:020}.log"
    directory = bus.directory / f"{topic}.copy"
    directory.mkdir()
    path = directory / name
    shutil.copy(bus.partition_dir(topic) / name, path)
    return path


def test_log_dump():
    """Log dump."""
    path = one_segment("dumped")
    batches = bus.json("log", "dump", path)
    assert len(batches) > 3 and sum(row["records"] for row in batches) == 500, batches
    position = offset = 0
    for row in batches:
        assert (row["position"], row["base_offset"]) == (position, offset), row
        assert row["last_offset"] == offset + row["records"] - 1 and row["crc_ok"], row
        assert row["timestamp_type"] == "CreateTime" and row["codec"] == "none", row
        position += row["bytes"]
        offset += row["records"]
    records = bus.json("log", "dump", "-r", path)
    assert [f"{row['key']}:{row['value']}" for row in records] == LINES
    few = bus.json("log", "dump", "-r", "-o", "100", "-c", "3", path)
    assert [row["offset"] for row in few] == [100, 101, 102], few
    assert bus.busctl("log", "dump", path.parent).stdout.count("\n") >= len(batches)
    done = bus.busctl("log", "dump", bus.directory / "nothing", check=False)
    expect_failure(done, 1, str(bus.directory / "nothing"))


def test_log_verify_intact():
    """Log verify of an intact log."""
    path = one_segment("verified")
    for what in (path, path.parent, bus.data):
        summary = bus.json("log", "verify", what)[-1]
        assert summary["damages"] == 0 and summary["records"] >= 500, summary
    assert "500" in bus.busctl("log", "verify", path).stdout


def test_log_verify_compacted():
    """Log verify of a compacted log.

    The cleaner checkpoint says where offset gaps are expected. Any other gap is corruption."""
    bus.busctl("topic", "create", "squeezed", "-c", "cleanup.policy=compact")
    for _ in range(3):
        # An idempotent producer would leave an empty batch in the log.
        bus.busctl("produce", "-X", "enable.idempotence=false", "-k", ":", "squeezed", stdin=TEXT)
    bus.busctl("topic", "compact", "squeezed")
    assert len(bus.json("consume", "-e", "squeezed")) == 7
    bus.busctl("log", "verify", bus.partition_dir("squeezed"))
    directory = shutil.copytree(bus.partition_dir("squeezed"), bus.directory / "squeezed")
    checkpoint = directory / "cleaner-checkpoint"
    first = directory / f"{0:020}.log"
    stored = checkpoint.read_text()
    good = stored[:-9]
    assert good.split() == ["0", "clean", "1500", "rewritten", "1500", "purged", "0"], good

    def with_crc(text):
        return f"{text}{kafka_wire.crc32c(text.encode()):08x}\n"

    def verify(*arguments):
        done = bus.busctl("--json", "log", "verify", *arguments, directory, check=False)
        summary = json.loads(done.stdout.splitlines()[-1])
        assert (done.returncode != 0) == (summary["damages"] > 0), done
        return summary["damages"], done.stderr

    assert verify()[0] == 0
    bus.busctl("log", "verify", first)
    # A gap beyond the compacted range means lost records.
    checkpoint.write_text(with_crc(good.replace("rewritten 1500", "rewritten 10")))
    count, stderr = verify()
    assert count > 0 and "offsets 0 to 999 are missing" in stderr, stderr
    assert verify("-C") == (0, "")
    for bad in ("", "nonsense", good, "1" + stored[1:], with_crc(good + "and more\n")):
        checkpoint.write_text(bad)
        count, stderr = verify()
        assert (
            count == 1
            and f"{checkpoint}: " in stderr
            and "not a valid cleaner-checkpoint" in stderr
        ), stderr
    checkpoint.write_text(with_crc("1" + good[1:]))
    assert "format version 1" in verify()[1]
    checkpoint.unlink()
    assert verify()[0] > 0 and verify("-C")[0] == 0
    # A crash during a segment swap leaves obsolete segments.
    left = directory / f"{5:020}.log"
    shutil.copy(first, left)
    checkpoint.write_text(stored)
    assert verify()[0] > 0
    swap = f"swap 0 1500 {first.stat().st_size}\n"
    checkpoint.write_text(with_crc(good.replace("purged", swap + "purged")))
    assert verify() == (0, "")
    left.rename(directory / f"{1500:020}.log")
    assert verify()[0] > 0, "only segments within the swap range are obsolete"


def test_log_verify_busy():
    """Log verify during appends.

    Whenever the command opens the segment, that is empty until just after the first read."""
    bus.busctl("topic", "create", "busy", "-c", "segment.bytes=1g")
    bus.busctl("produce", "busy", stdin=("v" * 600000 + "\n") * 3)
    path, calls = bus.directory / f"{0:020}.log", bus.directory / "calls"
    content = (bus.partition_dir("busy") / path.name).read_bytes()
    path.touch()

    fault = "before:open@0.log:1+:stop;after:pread@0.log:1+:stop"
    env = {**bus.environment(fault=fault), "SHMBUS_FAULT_LOG": str(calls)}
    verify = bus.spawn([bus.program("busctl"), "log", "verify", path], "verify", env=env)
    while os.waitid(os.P_PID, verify.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT) and verify.alive():
        is_opening = " open " in calls.read_text().splitlines()[-1]
        path.write_bytes(bytes(len(content)) if is_opening else content)
        verify.signal(signal.SIGCONT)
    assert verify.wait() == 0 and " pread " in calls.read_text(), verify.tail()


def test_index_files():
    """Log dump and verify of indexes.

    An index file is dumped entry by entry, and verified with its segment."""
    path = one_segment("pointed", "-c", "index.interval.bytes=512")
    directory = bus.partition_dir("pointed")
    for suffix, size in ((".index", 8), (".timeindex", 12)):
        harness.until(
            lambda: any(p.stat().st_size >= size for p in directory.glob("*" + suffix)),
            f"an entry in {suffix}",
        )
        shutil.copy(directory / (path.stem + suffix), path.with_suffix(suffix))
    batches = {row["position"]: row for row in bus.json("log", "dump", path)}
    rows = bus.json("log", "dump", path.with_suffix(".index"))
    assert rows and all(
        batches[row["position"]]["last_offset"] == row["offset"] for row in rows
    ), rows
    rows = bus.json("log", "dump", path.with_suffix(".timeindex"))
    assert rows and all(list(row) == ["timestamp", "offset"] for row in rows), rows
    times = {row["last_offset"]: row["max_timestamp"] for row in batches.values()}
    assert all(times[row["offset"]] == row["timestamp"] for row in rows), (rows, times)
    done = bus.busctl("log", "dump", path.with_suffix(".index"), path)
    assert "OFFSET  POSITION" in done.stdout and "BASE OFFSET" in done.stdout, "two tables"
    for suffix in (".index", ".timeindex", ".log"):
        summary = bus.json("log", "verify", path.with_suffix(suffix))[-1]
        assert (summary["indexes"], summary["records"], summary["damages"]) == (2, 500, 0), summary
    expect_failure(
        bus.busctl("log", "dump", "-r", path.with_suffix(".index"), check=False),
        1,
        "-r",
        str(path)[:-4],
    )
    with open(path.with_suffix(".timeindex"), "ab") as file:
        file.write(b"\1\2\3")
    for command in ("dump", "verify"):
        done = bus.busctl("log", command, path.with_suffix(".timeindex"), check=False)
        expect_failure(
            done, 1, str(path.with_suffix(".timeindex")), "truncated", "move the index file"
        )
    expect_failure(
        bus.busctl("log", "dump", bus.directory / "no.index", check=False),
        1,
        str(bus.directory / "no.index"),
    )


def test_non_segment_files():
    """Log dump and verify of other files.

    A file that contains no batch is not reported as valid."""
    other = bus.directory / "other"
    other.write_text("no segment\n" * 1000)
    bus.busctl("topic", "create", "others")
    directory = bus.partition_dir("others")
    bus.busctl("produce", "others", stdin="x\n")
    for path in (
        other,
        bus.data / "format",
        bus.data / "meta/data.mdb",
        directory / "writers.lock",
    ):
        for command in ("dump", "verify"):
            done = bus.busctl("log", command, path, check=False)
            expect_failure(done, 1, str(path), "no record batch", "specify a segment")
    (bus.directory / "none").mkdir()
    for command in ("dump", "verify"):
        done = bus.busctl("log", command, bus.directory / "none", check=False)
        expect_failure(done, 1, str(bus.directory / "none"), "no segment file")
        expect_failure(
            bus.busctl("log", command, bus.directory / "gone", check=False),
            1,
            "gone",
            "specify a readable file",
        )
    # A spare segment is a valid, empty segment.
    harness.until(lambda: list(directory.glob("spare-*.log")), "a spare segment")
    spare = next(directory.glob("spare-*.log"))
    assert (
        bus.json("log", "verify", spare)[-1]["files"] == 1 and bus.json("log", "dump", spare) == []
    )
    # A copy of a segment is recognized under any name.
    shutil.copy(one_segment("renamed"), bus.directory / "any-name")
    assert bus.json("log", "verify", bus.directory / "any-name")[-1]["records"] == 500


def flip(path, at):
    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1]))


def test_log_verify_corrupt():
    """Log dump and verify of flipped bits."""
    path = one_segment("corrupt")
    batches = bus.json("log", "dump", path)
    second = batches[1]
    flip(path, second["position"] + 100)
    done = bus.busctl("--json", "log", "verify", path, check=False)
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    expect_failure(
        done, 1, str(path), f"position {second['position']}", f"offset {second['base_offset']}"
    )
    assert rows[-1]["damages"] == 1 and rows[0]["offset"] == second["base_offset"], rows
    assert rows[-1]["records"] == 500 - second["records"], rows
    done = bus.busctl("--json", "log", "dump", path, check=False)
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    assert done.returncode == 1 and [row["crc_ok"] for row in rows].count(False) == 1, done
    done = bus.busctl("--json", "log", "dump", "-r", path, check=False)
    expect_failure(done, 1, "CRC is wrong")
    assert len(done.stdout.splitlines()) == 500 - second["records"], done
    # With an invalid header, all later batches are still found.
    flip(path, second["position"] + 100)
    flip(path, second["position"] + 16)
    done = bus.busctl("--json", "log", "dump", "-r", path, check=False)
    offsets = [json.loads(line)["offset"] for line in done.stdout.splitlines()]
    missing = set(range(second["base_offset"], second["last_offset"] + 1))
    expect_failure(done, 1, f"position {second['position']}")
    assert offsets == [offset for offset in range(500) if offset not in missing], offsets
    expect_failure(
        bus.busctl("log", "verify", path, check=False), 1, f"position {second['position']}"
    )


def test_log_verify_truncated():
    """Log verify of a zeroed batch and a truncated file.

    A zeroed batch in the middle of a file, and a file that ends within a batch."""
    path = one_segment("zeroed")
    batches = bus.json("log", "dump", path)
    with open(path, "r+b") as file:
        file.seek(batches[1]["position"])
        file.write(bytes(batches[1]["bytes"]))
    expect_failure(
        bus.busctl("log", "verify", path, check=False), 1, f"position {batches[1]['position']}"
    )
    path = one_segment("short")
    batches = bus.json("log", "dump", path)
    os.truncate(path, batches[-1]["position"] + batches[-1]["bytes"] - 1)
    expect_failure(
        bus.busctl("log", "verify", path, check=False), 1, f"position {batches[-1]['position']}"
    )


def test_log_verify_index():
    """Log verify of a corrupt index."""
    path = one_segment("indexed", "-c", "index.interval.bytes=512")
    directory = bus.partition_dir("indexed")
    harness.until(
        lambda: any(p.stat().st_size >= 16 for p in directory.glob("*.index")),
        "an index with two entries",
    )
    copy = next(directory.glob("*.index"))
    index = path.with_suffix(".index")
    shutil.copy(copy, index)
    bus.busctl("log", "verify", path)
    flip(index, 15)
    expect_failure(bus.busctl("log", "verify", path, check=False), 1, str(index), "move the")
    os.unlink(index)
    bus.busctl("log", "verify", path)


def test_busd_shuts_down_cleanly():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
