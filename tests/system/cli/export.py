# SPDX-License-Identifier: Apache-2.0
"""Tests `export`, `replay` of files and of several topics, and wrong timestamps in a range.
tests/interop/mcap has the tests with another implementation of MCAP."""

import base64
import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import resource
import shutil
import signal

import harness
import pytest
import small_disk
from harness import expect_failure

BUSCTL = harness.BUILD / "tools/busctl/busctl"
OLD_MS = 1_700_000_000_000
DAY_MS = 86_400_000
CHANNEL, CHUNK, MESSAGE_INDEX, ATTACHMENT = 4, 6, 7, 9
ZSTD_MAGIC = bytes.fromhex("28b52ffd")

bus = harness.Bus(settings={**harness.SMALL_SEGMENTS, "log.segment.bytes": "2m"})
paths = (bus.directory / f"{i}.mcap" for i in itertools.count())


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


def produce(topic, rows, *arguments):
    bus.busctl("produce", "-J", *arguments, topic, stdin="\n".join(map(json.dumps, rows)))


def create(topic, rows, partitions=1):
    bus.busctl("topic", "create", topic, "-p", partitions)
    produce(topic, rows)


def timed(stamps):
    return [{"timestamp": stamp, "value": str(i)} for i, stamp in enumerate(stamps)]


def contents(topic):
    rows = [{**row, "topic": None} for row in bus.json("consume", "-e", topic)]
    return sorted(rows, key=lambda row: row["partition"])


def values(topic):
    return [row["value"] for row in contents(topic)]


def export(*arguments):
    path = next(paths)
    return path, bus.busctl("export", "-O", path, *arguments).stderr


def copy(prefix, *arguments, check=True):
    options = ["--prefix", prefix, "--create", "-s", "max", "--keep-timestamps"]
    return bus.busctl("-J", "replay", *options, *arguments, check=check)


def count(path):
    done = copy("unused.", "--file", path, "-n", check=False)
    return json.loads(done.stdout)["records"] if done.stdout else 0


def start(*arguments):
    def allow_hangup():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)

    command = [BUSCTL, "--socket", bus.socket, *arguments]
    return bus.spawn(command, arguments[0], env=bus.environment(), preexec=allow_hangup)


def follow(topic, records):
    """Starts a recording, and waits until its file has the records that exist."""
    path = next(paths)
    process = start("export", "--follow", "-O", path, topic)
    process.until(lambda _: count(path) == records, "the first records", 300)
    return path, process


def find_records(data, opcode):
    at = 8
    while at < len(data) - 8:
        end = at + 9 + int.from_bytes(data[at + 1 : at + 9], "little")
        if data[at] == opcode:
            yield at, end
        at = end


def test_round_trip():
    """Keys, headers, partitions and tombstones survive a round trip."""
    fields = [None, "", "text", "{}", {"base64": "/wA="}]
    headers = [[], [{"key": k, "value": v} for k, v in (("a", "1"), ("a", None), ("", ""))]]
    rows = [
        {"key": key, "value": value, "headers": pairs, "timestamp": OLD_MS + i * 7 % 20}
        for i, (key, value, pairs) in enumerate(itertools.product(fields, fields, headers))
    ]
    topics = {"r.all": rows, "r.none": [], "r.tombstone": [{"key": "k", "value": None}]}
    for topic, records in topics.items():
        create(topic, records, 3)
    path, notes = export("^r\\.")
    assert re.findall(r"(\S+) has no records", notes) == ["r.none"], notes
    assert path.stat().st_mode & 0o777 == 0o600
    copy("file.", "--file", path)
    copy("bus.", "^r\\.")
    for prefix, topic in itertools.product(("file.", "bus."), topics):
        assert contents(prefix + topic) == contents(topic), (prefix, topic)
        assert len(bus.partitions(prefix + topic)) == 3
    assert count(export("r.tombstone")[0]) == 1

    create("controls", [{"value": "°\x9b\x80°"}])
    assert r'"°\u009B\u0080°"' in bus.busctl("consume", "-e", "-J", "controls").stdout

    before = path.read_bytes()
    for code, words, command in (
        (1, "already exists", f"export -O {path} r.all"),
        (1, "no topic matches", f"export -O {path} ^nothing"),
        (2, "missing -O", "export r.all"),
        (2, "--follow cannot", f"export -O {path} -f --to now r.all"),
        (2, "missing --into or --prefix", f"replay --file {path}"),
        (2, "into itself", "replay r.all --prefix="),
        (2, "cannot be used with --file", f"replay --file {path} --prefix x -p 0"),
        (1, "use --prefix", f"replay --file {path} --into x --create"),
        (1, "has no topic typo", f"replay --file {path} --into x --create typo"),
        (1, "not an MCAP file", f"replay --file {__file__} --into x"),
    ):
        expect_failure(bus.busctl(*command.split(), check=False), code, words)
    assert path.read_bytes() == before


def test_one_clock():
    """Several topics are replayed on one clock."""
    for i in range(2):
        create(f"clock{i}", timed(range(OLD_MS + i * 1000, OLD_MS + 10_000, 2000)))
    for prefix, source in (("b.", ["clock0", "clock1"]), ("f.", ["--file", export("^clock")[0]])):
        bus.busctl("replay", *source, "--prefix", prefix, "--create", "-s", "1000")
        stamps = [row["timestamp"] for i in range(2) for row in contents(f"{prefix}clock{i}")]
        assert [stamp - stamps[0] for stamp in stamps] == [0, 2, 4, 6, 8, 1, 3, 5, 7, 9], stamps


def test_ranges():
    """Wrong timestamps hide no record of a range."""
    late = OLD_MS + 400 * DAY_MS
    stamps = [late, OLD_MS - 1, OLD_MS, 5, late, late, OLD_MS + 9, OLD_MS + 10, OLD_MS + 1, late]
    create("wrong", timed(stamps))
    times = ["--from", OLD_MS, "--to", OLD_MS + 10]
    assert bus.busctl("consume", "-o", f"@{OLD_MS}:@{OLD_MS + 10}", "wrong").stdout == "2\n6\n8\n"
    whole, notes = export("wrong")
    assert "too long for some viewers" in notes, notes
    copy("1.", "wrong", *times)
    copy("2.", "--file", whole, *times)
    copy("3.", "--file", export("wrong", *times)[0])
    assert [values(f"{i}.wrong") for i in (1, 2, 3)] == [["2", "6", "8"]] * 3


def test_pacing():
    """Wrong timestamps do not stall a replay in silence."""
    day, years = OLD_MS + DAY_MS, OLD_MS + 800 * DAY_MS
    for topic, stamps, warns in (
        ("single", [day, OLD_MS, OLD_MS + 1, day, OLD_MS + 20], False),
        ("booted", [5, 10, OLD_MS, OLD_MS + 15], True),
        ("series", [OLD_MS, years, years, years, OLD_MS + 1, 7, OLD_MS + 20], True),
    ):
        create(topic, timed(stamps))
        for source in ([topic], ["--file", export(topic)[0]]):
            done = bus.busctl("replay", *source, "--prefix", "paced.", "--create")
            assert ("jumps by over a year" in done.stderr) == warns, done
            rows = contents("paced." + topic)[-len(stamps) :]
            assert rows[-1]["timestamp"] - min(row["timestamp"] for row in rows) == 20, rows
    create("stalls", timed([OLD_MS, day, day, OLD_MS + 1]))
    process = start("replay", "stalls", "--prefix", "paced.", "--create")
    process.until(lambda _: "for the next record, of stalls" in process.err(), "a notice")
    assert process.stop() == 1


def with_invalid_extras(data, start, end):
    """Replaces the extras of an attachment with a valid zstd frame of nonsense, without a CRC."""
    content = data.index(ZSTD_MAGIC, start) + len(ZSTD_MAGIC)
    size = end - content - 9  # the headers of the frame and its raw block, and the CRC
    headers = bytes([0x20, size]) + (size << 3 | 1).to_bytes(3, "little")
    return data[:content] + headers + b"\xff" * size + bytes(4) + data[end:]


def test_bad_files():
    """A truncated or corrupt file, or a write error, is reported after the intact records."""
    texts = [random.Random(i).randbytes(250_000).hex() for i in range(3)]
    create("big", [{"key": "k", "value": text} for text in texts])
    path, _ = export("big")
    data = path.read_bytes()
    _, (chunk, end), _ = find_records(data, CHUNK)
    _, (attachment, _), _ = find_records(data, ATTACHMENT)

    def flipped(at, bits=0x40):
        return data[:at] + bytes([data[at] ^ bits]) + data[at + 1 :]

    cases = (
        (data[: end - 1], 1, "truncated"),
        (data[:end], 2, "truncated"),
        (data[:-1], 3, "truncated"),
        (data[:attachment] + bytes(4096), 1, "opcode 0"),
        (flipped(chunk), 1, "expected a chunk"),
        (flipped(chunk + 8), 1, "truncated"),
        (flipped(chunk + 32), 1, "the limit is 256 MiB"),
        (flipped(chunk + 33), 1, "CRC mismatch in a chunk"),
        (flipped(end - 1000), 1, f"corrupt record at byte {chunk}"),
        (flipped(chunk - 6), 1, "CRC mismatch in an attachment"),
        (flipped(attachment), 1, "lacks the attachment"),
        (with_invalid_extras(data, attachment, chunk), 1, "keys and headers is corrupt"),
        (flipped(len(data) - 40), 3, "summary section is corrupt"),
    )
    for i, (bad, records, words) in enumerate(cases):
        path.write_bytes(bad)
        done = copy(f"bad{i}.", "--file", path, check=False)
        assert done.returncode == 1 and words in done.stderr, (i, done)
        assert values(f"bad{i}.big") == texts[:records], i

    def limit_file():
        resource.setrlimit(resource.RLIMIT_FSIZE, (end - 1, end - 1))

    path = next(paths)
    done = bus.busctl("export", "-O", path, "big", check=False, preexec=limit_file)
    expect_failure(done, 1, "cannot write", "unfinished")
    assert count(path) == 1


def test_following():
    """--follow records new topics and partitions, across a restart."""
    create("live.a", [{"value": "old"}], 2)
    path, process = follow("^live", 1)
    bus.kill()
    bus.start()
    create("live.b", timed([5]))
    bus.busctl("topic", "alter", "live.a", "-p", "3")
    produce("live.a", [{"value": "new"}], "-p", "2")
    process.until(lambda _: count(path) == 3, "the new records")
    bus.busctl("topic", "delete", "-y", "live.b")
    create("live.b", [{"value": "last"}])
    process.signal(signal.SIGHUP)
    assert process.wait() == 0, process.tail()
    copy("copy.", "--file", path)
    assert contents("copy.live.a") == contents("live.a")
    assert values("copy.live.b") == ["0", "last"]


def test_retention():
    """Records that are lost to retention fail the export."""
    create("short", [{"value": "first"}])
    path, process = follow("short", 1)
    process.signal(signal.SIGSTOP)
    process.wait_stopped()
    produce("short", [{"value": value} for value in ("lost", "lost", "kept")])
    bus.busctl("topic", "delete-records", "-y", "short", "--before", "3")
    process.signal(signal.SIGCONT)
    assert process.stop() == 1 and "skipped offsets 1 to 2" in process.err(), process.tail()
    copy("copy.", "--file", path)
    assert values("copy.short") == ["first", "kept"]


def test_missing_records():
    """The deleted start of a range, and an unmatched pattern, are named."""
    create("trimmed", timed(range(OLD_MS, OLD_MS + 50, 10)))
    assert export("trimmed", "--from", OLD_MS - 1)[1] == ""
    assert "^typo: no topic matches" in export("trimmed", "^typo")[1]

    bus.busctl("topic", "delete-records", "-y", "trimmed", "--before", "2")
    for short, whole in (f"@{OLD_MS + 10}", f"@{OLD_MS + 20}"), ("1:4", "2:4"), ("-4", "-3"):
        assert "trimmed may lack the start" in export("trimmed", "-o", short)[1], short
        assert "trimmed may lack the start" in copy("x.", "-n", "trimmed", "-o", short).stderr
        assert export("trimmed", "-o", whole)[1] == "", whole
    assert export("trimmed")[1] == ""


def test_memory_topic():
    """A memory topic is saved before the merge.

    The frames are deleted while the merge is still at the older records of another topic."""
    bus.busctl("topic", "create", "cam", "-c", "storage.type=memory", "-c", "retention.bytes=64MiB")
    frames = [f"{i:02}" * 100_000 for i in range(30)]
    produce("cam", [{"value": frame} for frame in frames])
    create("imu", timed([OLD_MS]))

    # The command stops when it creates the file.
    path = next(paths)
    fault = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_FAULT": f"before:open@{path.name}:1:stop"}
    command = BUSCTL, "--socket", bus.socket, "export", "-O", path, "imu", "cam"
    process = bus.spawn(command, "export", env=bus.environment(extra=fault))
    process.wait_stopped()
    bus.busctl("topic", "delete-records", "-y", "cam", "--before", len(frames))
    process.signal(signal.SIGCONT)
    assert process.wait() == 0, process.tail()

    copy("copy.", "--file", path)
    assert values("copy.cam") == frames


def test_ties():
    """Equal times follow the order of the arguments.

    A channel is defined where its first message is written."""
    for topic in "tie.cmd", "tie.scan":
        create(topic, timed([OLD_MS]))
    for *arguments, is_scan_first in (
        ("^tie", False),
        ("tie.scan", "tie.cmd", True),
        ("^tie.s", "^tie", True),
        ("^tie", "tie.cmd", True),
    ):
        data = export(*arguments)[0].read_bytes()
        channels = [data[at:end] for at, end in find_records(data, CHANNEL)]
        assert (b"tie.scan" in channels[0]) == is_scan_first, arguments


def test_split_bag():
    """The parts of a split bag are merged."""
    bag = bus.directory / "bag"
    bag.mkdir()
    expect_failure(copy("x.", "--file", bag, check=False), 1, "has no file *.mcap")
    (bag / "metadata.yaml").touch()
    create("split", timed(OLD_MS + ms for ms in (0, 2, 1, 3, 3, 4)))
    parts = [bag / f"bag_{number}.mcap" for number in (1, 2, 10)]
    for i, part in enumerate(parts):
        bus.busctl("export", "-O", part, "split", "-o", f"{2 * i}:{2 * i + 2}")

    copy("dir.", "--file", bag, "split")
    assert values("dir.split") == list("021345")
    copy("list.", "--file", parts[2], "--file", parts[1], parts[0], "split")
    assert values("list.split") == list("021435")
    expect_failure(copy("x.", "--file", bag, "typo", check=False), 1, "has no topic typo")

    parts[1].write_bytes(b"")
    done = copy("torn.", "--file", bag, check=False)
    assert done.returncode == 1 and "bag_2.mcap: " in done.stderr, done
    assert values("torn.split") == list("0145")


def test_growing_messages():
    """A later part may have larger messages."""
    bus.busctl("topic", "create", "cloud", "-c", "max.message.bytes=2m")
    clouds = ["small", "x" * 1_100_000, "y" * 1_300_000]
    produce("cloud", [{"value": cloud} for cloud in clouds])
    parts = [export("cloud", "-o", f"{i}:{i + 1}")[0] for i in range(3)]
    for part in parts:
        copy("each.", "--file", part)
    copy("all.", "--file", *parts)
    assert values("each.cloud") == values("all.cloud") == clouds


def test_truncation():
    """--follow continues in a truncated log.

    The new end of one log is before the recording's position, and that of the other after it."""
    added = {"cut.a": ["new"], "cut.b": ["new"] * 3}
    for topic in added:
        create(topic, [{"value": "kept"}])
    assert bus.stop() == 0
    backup = bus.directory / "backup"
    assert bus.run("cp", "-a", bus.data, backup).returncode == 0
    bus.start()
    for topic in added:
        produce(topic, [{"value": "lost"}] * 2)
    path, process = follow("^cut", 6)
    process.signal(signal.SIGSTOP)
    process.wait_stopped()
    assert bus.stop() == 0
    shutil.rmtree(bus.data)
    backup.rename(bus.data)
    bus.remove_shared_memory()
    bus.start()
    for topic, texts in added.items():
        produce(topic, [{"value": text} for text in texts])
    process.signal(signal.SIGCONT)
    for topic in added:
        process.wait_for_line(f"{topic}-0 was truncated to offset 1: continuing")
    assert process.stop() == 1, process.tail()
    copy("copy.", "--file", path)
    for topic, texts in added.items():
        assert values("copy." + topic) == ["kept", "lost", "lost", *texts]


def test_hung_busd():
    """--follow writes what it has while busd hangs.

    The first record has a chunk of its own. busd hangs before the next chunk is due."""
    create("hung", timed([1, 2]))
    path = next(paths)
    process = start("export", "--follow", "-O", path, "hung")

    def has_messages(number):
        data = path.read_bytes() if path.exists() else b""
        return sum((end - at) // 16 for at, end in find_records(data, MESSAGE_INDEX)) >= number

    process.until(lambda _: has_messages(1), "the first record")
    with bus.paused():
        process.until(lambda _: has_messages(2), "the second record")
        assert "did not respond" not in process.err(), process.tail()
    assert process.stop() == 0 and count(path) == 2, process.tail()


def test_many_partitions():
    """Memory does not grow with the partitions.

    A batch or a record for each partition would need about 50 MB."""
    bus.busctl("topic", "create", "wide", "-p", "200")
    rows = [{"key": str(i), "value": "x" * (300_000 if i < 400 else 9000)} for i in range(2000)]
    produce("wide", rows, "--compression", "zstd", "--acks", "1")
    _, process = follow("wide", len(rows))
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    assert len(os.listdir(f"/proc/{process.pid}/fd")) < 50
    assert process.stop() == 0, process.tail()
    if not harness.SANITIZED:
        assert int(re.search(r"VmHWM:\s*(\d+)", status)[1]) < 32 << 10, status


@small_disk.needs("tmpfs")
def test_full_disks():
    """An export finishes its file before a disk is full.

    The recording is on another disk, and then on that of the bus, which may delete records."""
    settings = {"data.full.policy": "delete"}
    with small_disk.bus_on_disk("tmpfs", 64 << 20, settings) as (source, disk):
        source.busctl("topic", "create", "noise")
        lines = "".join(base64.b64encode(os.urandom(49_000)).decode() + "\n" for _ in range(512))
        source.busctl("produce", "noise", stdin=lines)

        (source.directory / "other").mkdir()
        other = small_disk.Disk(source.directory / "other", "tmpfs", 8 << 20)
        with contextlib.closing(other):
            for path, words in (other.path / "a.mcap", "free:"), (
                disk.path / "a.mcap",
                "bus needs",
            ):
                done = source.busctl("export", "-O", path, "noise", check=False)
                expect_failure(done, 1, words, "another disk", "is valid, but incomplete")
                replayed = copy("unused.", "--file", path, "-n")
                assert 0 < json.loads(replayed.stdout)["records"] < 512, replayed

            other.fill()
            os.truncate(other.path / "a.mcap", (other.path / "a.mcap").stat().st_size - 32768)
            done = source.busctl("export", "-O", other.path / "b.mcap", "noise", check=False)
            expect_failure(done, 1, "is valid, but incomplete")
            assert "has no records" not in done.stderr, done.stderr

        source.busctl("produce", "noise", stdin=lines[: 2 << 20])
        assert source.partitions("noise")[0]["start_offset"] == 0


def test_shutdown():
    """busd shuts down cleanly."""
    assert bus.stop() == 0
