# SPDX-License-Identifier: Apache-2.0
"""Tests retention and compaction in a real busd, with concurrent clients, a full disk and
corrupt data."""

import itertools
import pathlib
import re
import signal
import subprocess
import time

import harness
import pytest
from workload import Workload, check, records, send

SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "flush.interval.ms": 50,
    "log.cleaner.backoff.ms": 100,
    "log.retention.check.interval.ms": 100,
}
COMPACT = ("-c", "cleanup.policy=compact")


def wait_compacted(bus, count=1):
    bus.busd.until(
        lambda p: len(re.findall(r"compacted up to offset", p.err())) >= count,
        f"{count} compactions",
    )


def start_topic(bus, *settings):
    bus.start()
    bus.busctl("topic", "create", "t", *COMPACT, *settings)


# ---- compaction ---------------------------------------------------------------------------------


def test_with_concurrent_clients():
    """Compaction keeps the last records with concurrent producers and consumers."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        start_topic(bus)
        send(bus, workload, 5000)
        for iteration in range(8):
            # A consumer that starts at the beginning meets segments that are being swapped. The
            # worker reports values it did not write as torn; only the offsets matter here.
            reader = bus.worker("consume", "t", iteration, 0)
            send(bus, workload, 4000)
            reader.wait_for_line(r"^torn 0 \d{4}")
            check(bus, workload)
            assert reader.stop() == 0, reader.tail()
            assert "error" not in reader.out(), reader.tail()
        wait_compacted(bus)
        rows = check(bus, workload)
        assert len(rows) < next(workload.numbers) * 0.9, len(rows)
        expect_no_temporary_files(bus)
        files = bus.busctl("log", "verify", bus.partition_dir("t"), check=False)
        assert files.returncode == 0, files.stdout + files.stderr
        bus.kill()
        bus.start()
        check(bus, workload)
        assert bus.stop() == 0
        bus.remove_shared_memory()
        bus.start()
        check(bus, workload)
        assert bus.stop() == 0, bus.busd.tail()


def test_swap_during_read():
    """Segments are swapped during a read.

    A consumer is blocked on its output in the first segment while all segments are swapped.
    It continues with unchanged records, and misses none that survived."""
    workload = Workload()
    written = workload.lines(15000).splitlines()
    with harness.Bus(settings=SETTINGS) as bus:
        start_topic(bus, "-c", "min.cleanable.dirty.ratio=1")
        bus.busctl("produce", "-k", ":", "t", stdin="\n".join(written))
        command = [
            harness.BUILD / "tools/busctl/busctl",
            "--socket",
            bus.socket,
            "consume",
            "-e",
            "t",
        ]
        with subprocess.Popen(
            [*command, "-f", r"%o %k:%s\n"], stdout=subprocess.PIPE, text=True
        ) as reader:
            lines = [reader.stdout.readline()]
            bus.busctl("topic", "compact", "t")
            left = {offset for offset, _, _ in check(bus, workload)}
            lines += reader.stdout
        offsets = [int(line.split()[0]) for line in lines]
        assert reader.returncode == 0 and offsets == sorted(set(offsets)), (
            reader.returncode,
            offsets,
        )
        assert lines == [
            f"{offset} {written[offset]}\n" for offset in offsets
        ], "a record has changed"
        assert (
            left < set(offsets) < set(range(len(written)))
        ), "expected records from both the old and the new segments"


@pytest.mark.parametrize("storage", ["disk", "memory"])
def test_default_segments(storage):
    """A {storage} topic with the default segments is compacted.

    The log is far smaller than a segment, and far younger than segment.ms."""
    workload = Workload()
    with harness.Bus(settings={"log.cleaner.backoff.ms": 100}) as bus:
        start_topic(bus, "-c", f"storage.type={storage}")
        for _ in range(2):
            send(bus, workload, 10000)
            harness.until(lambda: len(check(bus, workload)) < 5000, "less than a mebibyte")


def test_unchanged_segments():
    """Large segments that have not changed are not rewritten.

    Compaction replaces a file, so its inode shows whether a segment was rewritten."""

    def add_segment(keys):
        """Returns the inodes of the closed segments after a compaction."""
        # A compacted log would be rolled in the middle of these records.
        bus.busctl("topic", "alter", "t", "-c", "cleanup.policy=delete")
        bus.busctl("produce", "-k", ":", "t", stdin="".join(f"{k}:{'v' * 1000}\n" for k in keys))
        bus.busctl("topic", "alter", "t", *COMPACT)
        bus.busctl("topic", "compact", "t")

        written.update(keys)
        found = bus.busctl("consume", "-e", "-f", "%k\n", "t").stdout.split()
        assert sorted(map(int, found)) == sorted(written)
        return [path.stat().st_ino for path in sorted(bus.partition_dir("t").glob("0*.log"))[:-1]]

    written = set()
    with harness.Bus() as bus:
        start_topic(bus, "-c", "min.cleanable.dirty.ratio=1")
        inodes = add_segment([0])
        for keys in range(1000, 2200), range(3000, 4200), [1]:
            before, inodes = inodes, add_segment(keys)
            assert inodes[:-1] == before, (before, inodes)

        # Small segments are merged, and so is a large one that has to be rewritten anyway.
        for keys in [2], [3] * 1200:
            before, inodes = inodes, add_segment(keys)
            assert inodes[:-1] == before[:-1] and inodes != before, (before, inodes)

        # A segment that has changed does not take the large ones after it along.
        before, inodes = inodes, add_segment([0])
        assert inodes[0] != before[0] and inodes[1:3] == before[1:3], (before, inodes)


def count_passes(buffer_bytes):
    """Returns the number of passes needed to compact 10,000 keys that were written twice."""
    keys = [f"k{i}" for i in range(10000)]
    with harness.Bus(settings={**SETTINGS, "log.cleaner.dedupe.buffer.size": buffer_bytes}) as bus:
        start_topic(bus, "-c", "min.cleanable.dirty.ratio=1")
        for value in ("old", "new"):
            bus.busctl("produce", "-k", ":", "t", stdin="".join(f"{key}:{value}\n" for key in keys))
        bus.busctl("topic", "compact", "t")
        left = bus.busctl("consume", "-e", "-f", r"%o %k %s\n", "t").stdout.splitlines()
        assert left == [f"{len(keys) + i} {key} new" for i, key in enumerate(keys)], (
            len(left),
            left[:3],
        )
        bus.busd.wait_for_line("compacted up to offset 20000")
        return len(set(re.findall(r"compacted up to offset \d+", bus.busd.err())))


def test_small_buffer():
    """More keys than log.cleaner.dedupe.buffer.size holds take several passes.

    Each key takes 24 bytes of the buffer."""
    assert count_passes(1 << 20) == 1
    assert count_passes(1 << 16) >= 20000 * 24 / (1 << 16)


def expect_no_temporary_files(bus):
    """Waits for the temporary files to disappear, since another pass may still be running."""
    harness.until(
        lambda: not list(bus.partition_dir("t").glob("*.clean")),
        "the temporary segments to be removed",
        detail=bus.busd.tail,
    )


def test_verify_during_compaction():
    """A compaction does not make log verify report corruption.

    `log verify` is stopped before each file it opens while a compaction swaps the files."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        start_topic(bus, "-c", "min.cleanable.dirty.ratio=1")
        directory = bus.partition_dir("t")
        command = [harness.BUILD / "tools/busctl/busctl", "log", "verify", directory]
        stops = 0
        for n in itertools.count(1):
            send(bus, workload, 15000)
            env = bus.environment(fault=f"before:open@0000000000:{n}:stop")
            verifier = bus.spawn(command, "verify", env=env)
            harness.until(lambda c=verifier: c.state() in "TZ", "the process to stop or exit")
            if not verifier.alive():
                break
            stops += 1
            bus.busctl("topic", "compact", "t")
            verifier.signal(signal.SIGCONT)
            assert verifier.wait() == 0, verifier.tail()
        assert verifier.wait() == 0 and stops > 5, (stops, verifier.tail())


def test_status_while_running():
    """--status shows a running compaction."""
    workload = Workload()
    with harness.Bus(settings={**SETTINGS, "log.cleaner.io.max.bytes.per.second": 65536}) as bus:
        start_topic(bus)
        send(bus, workload, 15000)

        def working():
            (row,) = bus.json("topic", "compact", "--status", "t")
            return row["bytes_total"] and row

        row = harness.until(working, "a compaction", detail=bus.busd.tail)
        assert (
            row["state"] in ("reading", "rewriting") and row["bytes_done"] <= row["bytes_total"]
        ), row


def test_without_key():
    """A record without a key is rejected."""
    with harness.Bus(settings=SETTINGS) as bus:
        start_topic(bus)
        for direct in ("auto", "never"):
            done = bus.busctl(
                "produce", "-X", f"direct={direct}", "t", stdin="no key\n", check=False
            )
            assert done.returncode != 0
            assert "key" in done.stderr and "compacted" in done.stderr, done.stderr
        bus.busctl("produce", "-k", ":", "t", stdin="k:000000000\n")
        assert len(records(bus)) == 1


def test_disk_full():
    """The old segments are kept if the disk is full."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(env=bus.environment(fault="before:pwrite@.log.clean:1+:ENOSPC"))
        bus.busctl("topic", "create", "t", *COMPACT)
        send(bus, workload, 9000)
        bus.busd.wait_for_line("compaction failed; the original segments are kept.*space")
        bus.wait_problem("maintenance", text="compaction failed")
        assert len(check(bus, workload)) == 9000
        expect_no_temporary_files(bus)
        send(bus, workload, 100)
        assert len(re.findall("compaction failed", bus.busd.err())) == 1
        assert bus.stop() == 0
        bus.start()
        wait_compacted(bus)
        assert len(check(bus, workload)) < 9100


def test_corrupt_segment():
    """A corrupt segment is left unchanged and reported."""
    workload = Workload()
    with harness.Bus(settings={**SETTINGS, "log.cleaner.threads": 0}) as bus:
        start_topic(bus)
        send(bus, workload, 15000)
        assert bus.stop() == 0
        first = bus.partition_dir("t") / f"{0:020d}.log"
        with open(first, "r+b") as file:
            file.seek(300000)
            file.write(b"\xa5" * 8)
        before = first.read_bytes()
        bus.settings["log.cleaner.threads"] = 1
        bus.start()
        bus.busd.wait_for_line(r"compaction skipped segment 0{20}\.log: .*")
        wait_compacted(bus)
        assert first.read_bytes() == before
        # Both --status and an explicit compaction report the failure too.
        (row,) = bus.json("topic", "compact", "--status", "t")
        assert re.match(r"skipped segment 0{20}\.log: .+", row["failure"]), row
        send(bus, workload, 1000)
        done = bus.busctl("topic", "compact", "t", check=False)
        assert done.returncode == 1 and "partial" in done.stdout, done
        assert re.search(r"t-0: skipped segment 0{20}\.log: .+", done.stderr), done
        assert first.read_bytes() == before
        assert bus.stop() == 0


def send_aged(bus, topic, *ages_s):
    """Sends one record per age in seconds, all with the same key, each from a new producer."""
    for age_s in ages_s:
        path = bus.directory / "script"
        path.write_text(f"{int((time.time() - age_s) * 1000)} {b'k'.hex()} {b'v'.hex()}\n")
        with open(path) as script:
            worker = bus.worker("script", topic, 0, 0, "direct=never", stdin=script)
            assert worker.wait() == 0, worker.tail()


def count_left(bus, topic):
    return len(bus.json("consume", "-e", topic))


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared


def test_tombstones(bus):
    """A tombstone is kept for delete.retention.ms.

    The first compaction that sees a tombstone only records its delete horizon."""
    for name, retention, second_pass in (("brief", "0", ["b"]), ("lasting", "1h", ["b", "a"])):
        bus.busctl("topic", "create", name, *COMPACT, "-c", f"delete.retention.ms={retention}")
        bus.busctl("produce", "-k", ":", "-Z", name, stdin="a:1\nb:1\na:\n")
        for keys in (["b", "a"], second_pass):
            bus.busctl("topic", "compact", name)
            assert [row["key"] for row in bus.json("consume", "-e", name)] == keys, (name, keys)


def test_ends_with_empty_batch(bus):
    """A consumer finds the end of a partition that ends with a removed tombstone.

    consume -e exits at a final empty batch, although another partition keeps growing."""
    bus.busctl("topic", "create", "hollow", "-p", "2", *COMPACT, "-c", "delete.retention.ms=0")
    for line in "a:1\n", "b:\n":
        bus.busctl("produce", "-k", ":", "-Z", "-p", "0", "hollow", stdin=line)
    for _ in range(2):
        bus.busctl("topic", "compact", "hollow")
    bus.busctl("topic", "alter", "hollow", "-c", "cleanup.policy=delete")
    worker = bus.worker("produce", "hollow", 1, 0, "worker.pause_us=1000", "worker.partition=1")
    worker.wait_for_lines("ack", 10)
    assert bus.busctl("consume", "-e", "-f", r"%p\n", "hollow").stdout.split().count("0") == 1
    assert worker.stop() == 0, worker.tail()


def test_young_records(bus):
    """Records younger than min.compaction.lag.ms are not compacted."""
    bus.busctl("topic", "create", "young", *COMPACT, "-c", "min.compaction.lag.ms=1h")
    send_aged(bus, "young", 7300, 7200, 0)
    bus.busctl("topic", "compact", "young")
    assert count_left(bus, "young") == 3
    bus.busctl("topic", "alter", "young", "-c", "min.compaction.lag.ms=100")
    harness.until(
        lambda: bus.busctl("topic", "compact", "young") and count_left(bus, "young") == 1,
        "the records to be old enough",
    )


def test_overdue_records(bus):
    """Records older than max.compaction.lag.ms are compacted.

    No compaction is requested, and the dirty ratio alone would never trigger one."""
    settings = ("-c", "min.cleanable.dirty.ratio=1", "-c", "segment.ms=1")
    for name in ("overdue", "not-due"):  # the cleaner would pick the last one first
        bus.busctl("topic", "create", name, *COMPACT, *settings, "-c", "max.compaction.lag.ms=1h")
        send_aged(bus, name, 7300, 7200)
    bus.busctl("topic", "alter", "overdue", "-c", "max.compaction.lag.ms=100")
    harness.until(lambda: count_left(bus, "overdue") == 1, "an overdue compaction")
    assert count_left(bus, "not-due") == 2


# ---- retention ----------------------------------------------------------------------------------


def start_offset(bus):
    return bus.partitions("t")[0]["start_offset"]


def base_offsets(bus):
    return sorted(int(path.stem) for path in bus.partition_dir("t").glob("0*.log"))


def test_by_arrival(bus):
    """retention.ms counts from arrival and respects cleanup.policy.

    Old timestamps do not make records old. Age is ignored if the policy is only compact."""
    for name, retention in {"kept": "1", "backdated": "1h", "aged": "1"}.items():
        bus.busctl("topic", "create", name, *(COMPACT if name == "kept" else ()))
        send_aged(bus, name, 7300, 7200)
        bus.busctl("topic", "alter", name, "-c", f"retention.ms={retention}", "-c", "segment.ms=1")
    for end in (2, 3):  # twice, so that maintenance has visited every log
        harness.until(
            lambda end=end: bus.partitions("aged")[0]["start_offset"] == end,
            "the old records to be deleted",
        )
        send_aged(bus, "aged", 7200)
    assert [bus.partitions(name)[0]["start_offset"] for name in ("kept", "backdated")] == [0, 0]


def test_future_timestamps(bus):
    """Records with future timestamps expire.

    A record with a future timestamp does not keep the active segment alive until segment.ms."""
    bus.busctl("topic", "create", "future")
    send_aged(bus, "future", 0, -365 * 86400)
    bus.busctl("topic", "alter", "future", "-c", "retention.ms=1")
    harness.until(
        lambda: bus.partitions("future")[0]["start_offset"] == 2, "both records to be deleted"
    )


def test_idle_producers():
    """The last batch of a producer is kept for producer.id.expiration.ms.

    Even an empty batch holds the producer's sequence number. Record timestamps do not matter."""

    def left():
        bus.busctl("topic", "compact", "silent")
        batches = bus.json("log", "dump", bus.partition_dir("silent"))
        return [(row["base_offset"], row["records"]) for row in batches]

    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "silent", *COMPACT)
        send_aged(bus, "silent", 86400 * 7, 1800, 0)
        assert left() == [(0, 0), (1, 0), (2, 1)]
        assert bus.stop() == 0
        bus.start("--set", "producer.id.expiration.ms=1")
        send_aged(bus, "silent", 0)
        rows = left()  # batches in the same segment count as equally recent
        assert rows[0][0] >= 2 and rows[-1] == (3, 1), rows


def test_by_size():
    """Retention deletes by size, and a consumer below the log start is reset."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        send(bus, workload, 15000)
        assert start_offset(bus) == 0
        old = bus.worker("consume", "t", 1, 10)  # maps the first segment
        assert old.wait() == 0
        # Of 3.2 segments, two can be deleted within the limit. The log start advances first.
        harness.until(
            lambda: len(base_offsets(bus)) == 4,
            "all segments to be named",
            detail=lambda: base_offsets(bus),
        )
        left = base_offsets(bus)[2:]
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=1100000")
        harness.until(
            lambda: base_offsets(bus) == left,
            "the oldest segments to be deleted",
            detail=lambda: base_offsets(bus),
        )
        start = start_offset(bus)
        assert start == left[0], (start, left)
        rows = records(bus)
        assert rows[0][0] == start and rows[-1][0] == 14999
        # Below the log start, auto.offset.reset applies.
        earliest = bus.worker("consume", "t", 2, 1, "worker.from=5", "auto.offset.reset=earliest")
        assert earliest.wait() == 0 and f"torn 0 {start}\n" in earliest.out(), earliest.tail()
        none = bus.worker(
            "consume",
            "t",
            3,
            1,
            "worker.from=5",
            "auto.offset.reset=none",
            "worker.give_up_ms=1000",
        )
        none.wait()
        assert f"has offsets {start} to 15000" in none.out(), none.tail()
        for _ in range(2):
            bus.kill()
            bus.remove_shared_memory()
            bus.start()
            assert start_offset(bus) == start


def test_both_policies():
    """cleanup.policy=compact,delete does both.

    Old records are deleted even if they are the last of their key. Newer ones are compacted."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-c", "cleanup.policy=compact,delete")
        send(bus, workload, 15000)
        bus.busctl("topic", "compact", "t")
        assert start_offset(bus) == 0 and len(check(bus, workload)) < 1000
        bus.busctl("topic", "alter", "t", "-c", "retention.ms=1")
        harness.until(lambda: start_offset(bus) == 15000, "all records to be deleted")


def test_space_is_released():
    """A producer releases segments that retention deleted.

    The disk space of deleted segments is released although the producer keeps running."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-c", "retention.bytes=1")
        command = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "produce", "t"]
        writer = bus.spawn(command, "busctl", env=bus.environment(), stdin=subprocess.PIPE)

        def write(lines):
            assert writer.alive(), writer.tail()
            writer.popen.stdin.write(b"%1000d\n" % 0 * lines)
            writer.popen.stdin.flush()
            return True

        def held():
            maps = pathlib.Path(f"/proc/{writer.pid}/maps").read_text()
            return set(re.findall(r"/t-0/(\d+)\.log", maps))

        harness.until(lambda: write(1) and held(), "the producer to map the log")
        first = held()
        harness.until(
            lambda: write(200) and start_offset(bus) > 0, "retention to delete the first segment"
        )
        harness.until(
            lambda: write(1) and not held() & first,
            "the producer to unmap the segment",
            detail=held,
        )
        writer.popen.stdin.close()
        assert writer.wait() == 0, writer.tail()


def test_initial_delay():
    """Retention first runs log.initial.task.delay.ms after startup, not a full interval later."""
    workload = Workload()
    with harness.Bus(settings={**SETTINGS, "log.retention.check.interval.ms": 3600000}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        send(bus, workload, 15000)
        assert bus.stop() == 0
        bus.start("--set", "log.retention.ms=1", "--set", "log.initial.task.delay.ms=0")
        harness.until(lambda: start_offset(bus) == 15000, "all records to be deleted")


def test_closed_partitions():
    """Retention also applies to partitions that are not open."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start("--set", "log.retention.check.interval.ms=3600000")
        bus.busctl("topic", "create", "t")
        send(bus, workload, 15000)
        bus.busctl("topic", "alter", "t", "-c", "retention.ms=1")
        assert bus.stop() == 0
        directory = bus.partition_dir("t")
        assert len(list(directory.glob("0*.log"))) > 1
        bus.start()
        bus.busd.wait_for_line("retention deleted")
        harness.until(
            lambda: len(list(directory.glob("0*.log"))) == 1,
            "the last segment to be rolled and deleted",
        )


def idle_partition_rolls(expected, *settings):
    """The active segment is rolled by age even if no client uses the partition."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        send(bus, workload, 10)
        assert bus.stop() == 0
        bus.start(*(word for setting in settings for word in ("--set", setting)))
        harness.until(
            lambda: base_offsets(bus) == expected,
            "a new segment",
            detail=lambda: (base_offsets(bus), bus.busd.tail()),
        )


def test_idle_partition_expires():
    """retention.ms applies to the active segment of an unused partition."""
    idle_partition_rolls([10], "log.retention.ms=1")


def test_idle_partition_rolls():
    """segment.ms applies to the active segment of an unused partition."""
    idle_partition_rolls([0, 10], "log.roll.ms=1")
