# SPDX-License-Identifier: Apache-2.0
"""The disk is full, on a real file system and for single kinds of file through the
shim.

A producer gets an error with the partition and a hint. Partitions with preallocated space
continue, acknowledged records survive, no process gets SIGBUS, and everything recovers once
space is freed."""

import contextlib
import hashlib
import mmap
import os
import re
import subprocess

import harness
import history
import programs
import pytest
import small_disk
from small_disk import DISK_BYTES, Disk, bus_on_disk

FILE_SYSTEMS = os.environ.get("SHMBUS_FILE_SYSTEMS", "tmpfs ext4").split()
FOLIO_FILE_SYSTEMS = [kind for kind in FILE_SYSTEMS if kind in ("ext4", "xfs")]
PARTITIONS = 16  # the number that a producer attaches before it writes
SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "log.segment.preallocate.bytes": 65536,
    **harness.EAGER_CHECKPOINTS,
    "flush.interval.ms": 100,
}
# Settings that make a producer report a full disk quickly.
SHORT_TIMEOUTS = ("max.block.ms=2000", "delivery.timeout.ms=3000", "worker.size=4000")
VIA_BROKER = SHORT_TIMEOUTS + ("direct=never",)
META_PAGE = "pwrite@data.mdb+dsync"
# The advice that every error about a full disk must give.
HINT = re.compile("free some (disk )?space|has free space")


# ---- a real file system -------------------------------------------------------------------------


def each_kind(kinds):
    return pytest.mark.parametrize(
        "kind", [pytest.param(kind, marks=small_disk.needs(kind)) for kind in kinds]
    )


def expect_disk_full(worker, partition):
    """Asserts that a producer's errors name the partition and give a hint."""
    worker.wait_for_lines("fail", 3)
    failed = [line for line in worker.lines() if line.startswith("fail")]
    for line in failed:
        name, text = line.split(" ", 4)[3:]
        assert name in ("DISK_FULL", "KAFKA_STORAGE_ERROR"), failed[:5]
        assert partition in text and (
            "is full" in text or "No space" in text or "quota" in text
        ), line
        assert HINT.search(text), line


def expect_busctl_disk_full(bus, topic):
    """Asserts that busctl reports a full disk. Its record exceeds any remaining preallocated
    space."""
    for direct in ("auto", "never"):
        options = ("-X", "max.block.ms=50", "-X", f"direct={direct}")
        done = bus.busctl("produce", *options, topic, stdin="x" * 200000, check=False)
        assert done.returncode == 1 and done.stdout == "", done
        assert f"{topic}-0" in done.stderr and HINT.search(done.stderr), done


def stop_cleanly(*workers):
    """Stops the workers and checks their exit status, which would reveal a SIGBUS."""
    for worker in workers:
        assert worker.stop() == 0, worker.tail()


def stop_when_recovered(*workers):
    """Stops each producer after 50 more acknowledgements, so that it cannot refill the disk while
    another one waits to retry."""
    targets = {worker: worker.count("ack") + 50 for worker in workers}
    while targets:
        recovered = harness.until(
            lambda: next((w for w in targets if w.count("ack") >= targets[w]), None),
            "50 more acknowledgements",
            detail=lambda: "".join(w.tail() for w in targets),
        )
        stop_cleanly(recovered)
        del targets[recovered]


def produce_without_errors(bus, topic, number, *settings, count=50):
    """Runs a producer that must not get any error."""
    worker = bus.worker("produce", topic, number, count, *settings)
    assert worker.wait() == 0 and worker.count("ack") == count, worker.tail()
    return worker


def fill_and_free(bus, disk):
    bus.start()
    for topic in ("direct", "via-broker", "other"):
        bus.busctl("topic", "create", topic, "-p", "1")
    bus.busctl("topic", "create", "memory", "-p", "1", "-c", "storage.type=memory")
    before = produce_without_errors(bus, "other", 9)
    # Throttled, so that the producers do not fill the disk themselves.
    direct = bus.worker("produce", "direct", 1, 0, *SHORT_TIMEOUTS, "worker.pause_us=1000")
    via_broker = bus.worker("produce", "via-broker", 2, 0, *VIA_BROKER, "worker.pause_us=1000")
    direct.wait_for_lines("ack", 50)
    via_broker.wait_for_lines("ack", 50)
    disk.fill()
    expect_disk_full(direct, "direct-0")
    expect_disk_full(via_broker, "via-broker-0")
    others = [
        produce_without_errors(bus, "other", 10),
        produce_without_errors(bus, "memory", 11),
        before,
    ]
    disk.fill()  # busd may have released some space
    created = bus.busctl("topic", "create", "late", check=False)
    if created.returncode == 0:
        rejected = bus.worker("produce", "late", 12, 1, *SHORT_TIMEOUTS)
        assert rejected.wait() in (0, 1), rejected.tail()
        assert rejected.count("ack") == 0 and HINT.search(rejected.out()), rejected.tail()
    else:
        assert HINT.search(created.stderr), created
    disk.empty()
    stop_when_recovered(direct, via_broker)
    for topic, workers in (
        ("direct", [direct]),
        ("via-broker", [via_broker]),
        ("other", [others[0], others[2]]),
        ("memory", [others[1]]),
    ):
        violations = history.check(workers, bus.read_all(topic))
        assert not violations, (topic, violations[:20])
    bus.busctl("topic", "create", "late", check=False)
    produce_without_errors(bus, "late", 13)
    assert bus.stop() == 0, bus.busd.tail()
    bus.start()
    violations = history.check([direct], bus.read_all("direct"))
    assert not violations, violations[:20]


@each_kind(FILE_SYSTEMS)
def test_real_disk(kind):
    """Producers get errors on a full {kind}, and then recover."""
    with harness.Bus(settings=SETTINGS) as bus:
        disk = Disk(bus.directory, kind)
        try:
            bus.data = disk.path / "data"
            fill_and_free(bus, disk)
        finally:
            bus.busd.kill()
            bus.remove_shared_memory()
            disk.close()


def cache_in_large_folios(segment):
    """Reads a segment from the disk into folios of 2 MiB, if the kernel has such folios."""
    with open(segment, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapping:
            with contextlib.suppress(OSError):
                mapping.madvise(mmap.MADV_HUGEPAGE)
            mapping.read()


@contextlib.contextmanager
def bus_before_large_folio(kind):
    """Yields a bus, its disk, and the segment of a topic t whose records end half a MiB before a
    folio. That folio also has the end of the preallocated space, and a part of a hole.

    A writer uses pwrite() for its first records, and then stores into that folio."""
    with bus_on_disk(kind, 512 << 20, {"flush.interval.ms": 3600000}) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1")
        bus.busctl("produce", "--acks", "1", "t", stdin=("x" * 1999 + "\n") * 800)
        assert bus.stop() == 0, bus.busd.tail()

        # busd leaves such a hole when it releases the space of a burst.
        (segment,) = bus.partition_dir("t").glob("0*.log")
        os.truncate(segment, 16 << 20)
        bus.start()
        yield bus, disk, segment


@each_kind(FOLIO_FILE_SYSTEMS)
@pytest.mark.parametrize("direct", ["auto", "never"])
def test_large_folio(kind, direct):
    """Preallocated space in a large folio is usable on a full {kind}, with direct={direct}.

    Each store into that folio raises SIGBUS, because a part of it has no blocks."""
    with bus_before_large_folio(kind) as (bus, disk, segment):
        settings = "acks=1", f"direct={direct}"
        producer = bus.worker("script", "t", 0, 0, *settings, stdin=subprocess.PIPE)
        values = [f"{n:2000}" for n in range(400)]

        def send(some):
            lines = "".join(f"0 - {value.encode().hex()}\n\n" for value in some)
            producer.popen.stdin.write(lines.encode())
            producer.popen.stdin.flush()

        send(values[:1])
        harness.until(lambda: bus.partitions("t")[0]["end_offset"] == 801, "the first record")
        cache_in_large_folios(segment)
        disk.fill()

        # If busd noticed the full disk first, it would release space, which splits the folio.
        with bus.paused() if direct == "auto" else contextlib.nullcontext():
            send(values[1:])
            producer.popen.stdin.close()
            assert producer.wait() == 0, producer.tail()

        assert bus.busctl("consume", "-e", "t").stdout.splitlines()[800:] == values
        assert "corrupt" not in bus.busd.err(), bus.busd.err()
        expect_disk_full(bus.worker("produce", "t", 1, 0, *SHORT_TIMEOUTS, *settings), "t-0")


def start_deaf_container(bus):
    """Returns a producer in a container for which any SIGBUS is fatal. It has sent to t."""
    settings = {"acks": 1, "delivery.timeout.ms": 3000}
    writer = programs.Program(bus, 0, container=True, settings=settings)
    writer.send("first")
    assert writer.path() == "direct"
    writer.run("signal.signal(signal.SIGBUS, signal.SIG_DFL) and None")
    return writer


def expect_container_finds_disk_full(writer, disk):
    def send_more():
        disk.fill()  # Btrfs goes on freeing blocks
        writer.begin("for _ in range(1000): p.send('t', bytes(2000))")
        return writer.result()[1]

    error = harness.until(send_more, "an error")
    assert re.search("t-0.*(is full|No space)", error) and HINT.search(error), error


@each_kind(FOLIO_FILE_SYSTEMS)
@programs.with_programs
def test_container_in_large_folio(kind):
    """A producer in a container needs no handler of SIGBUS on a full {kind}."""
    with bus_before_large_folio(kind) as (bus, disk, segment):
        writer = start_deaf_container(bus)
        cache_in_large_folios(segment)
        disk.fill()

        with bus.paused():
            writer.send(*["x"] * 400, size=2000)
        assert len(bus.busctl("consume", "-e", "t").stdout.splitlines()) == 1201
        expect_container_finds_disk_full(writer, disk)


@small_disk.needs("btrfs")
@programs.with_programs
def test_container_with_snapshot():
    """A producer in a container needs no handler of SIGBUS on a full btrfs with a snapshot."""
    with bus_on_disk("btrfs", 512 << 20) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1")
        writer = start_deaf_container(bus)
        done = bus.run("btrfs", "subvolume", "snapshot", "-r", disk.path, disk.path / "copy")
        assert done.returncode == 0, done
        expect_container_finds_disk_full(writer, disk)


test_container_with_snapshot.__test__ = "btrfs" in FILE_SYSTEMS  # it is collected only on request


@small_disk.needs("btrfs")
@pytest.mark.parametrize("setting", ["linger.ms=0", "compression.type=lz4", "worker.loan_spare=0"])
def test_store_across_pages(setting):
    """A direct producer uses its preallocated space on a full btrfs: {setting}.

    An instruction that stores into two pages would fault for ever. The start of a segment is
    written through the mapping, and these records put both headers and values across pages."""
    with bus_on_disk("btrfs", 512 << 20) as (bus, disk):
        bus.busctl("topic", "create", "t", "-p", "1")
        producer = bus.worker("script", "t", 0, 0, "acks=1", setting, stdin=subprocess.PIPE)
        values = [hashlib.sha256(bytes([n])).hexdigest() + "x" * (n % 7) for n in range(250)]
        lines = [f"0 - {value.encode().hex()}\n\n".encode() for value in values]

        producer.popen.stdin.write(lines[0])
        producer.popen.stdin.flush()
        harness.until(lambda: bus.partitions("t")[0]["end_offset"] == 1, "the first record")

        # busd would release space on the full disk.
        with bus.paused():
            bus.run("sync", "-f", disk.path)
            disk.fill()
            producer.popen.stdin.writelines(lines[1:])
            producer.popen.stdin.close()
            assert producer.wait() == 0, producer.tail()
        assert bus.busctl("consume", "-e", "t").stdout.splitlines() == values


test_store_across_pages.__test__ = "btrfs" in FILE_SYSTEMS  # it is collected only on request


def restart_and_delete(kind, has_snapshot=False):
    """busd survives a disk that another program keeps full, starts on it, and deletes a topic."""
    with bus_on_disk(kind, 4 * DISK_BYTES, SETTINGS) as (bus, disk):

        def fill():
            for _ in range(3):  # a flush can free blocks
                bus.run("sync", "-f", disk.path)
                disk.fill()

        for topic in ("t", "second"):
            bus.busctl("topic", "create", topic, "-p", "1")
        worker = bus.worker("produce", "t", 1, 0, *SHORT_TIMEOUTS, "worker.pause_us=1000")
        worker.wait_for_lines("ack", 50)
        if has_snapshot:
            done = bus.run("btrfs", "subvolume", "snapshot", "-r", disk.path, disk.path / "copy")
            assert done.returncode == 0, done
        # Btrfs goes on freeing blocks, which the producer would get.
        worker.until(lambda _: disk.fill() or worker.count("fail") > 0, "an error")
        stop_cleanly(worker)
        fill()
        bus.busctl("topic", "delete", "-y", "second")
        fill()
        assert bus.stop() in (0, 1), bus.busd.tail()
        fill()
        bus.start()
        bus.busctl("topic", "delete", "-y", "t")
        harness.until(lambda: not bus.partition_dir("t").exists(), "space", detail=bus.busd.tail)


@each_kind(FILE_SYSTEMS)
def test_restart_and_delete(kind):
    """A restart and a deletion on a full {kind}."""
    restart_and_delete(kind)


@small_disk.needs("btrfs")
def test_snapshot():
    """A restart and a deletion on a full btrfs with a snapshot."""
    restart_and_delete("btrfs", has_snapshot=True)


test_snapshot.__test__ = "btrfs" in FILE_SYSTEMS  # it is collected only on request


@each_kind(FILE_SYSTEMS)
def test_many_partitions(kind):
    """Many partitions on a small {kind}.

    With default settings, nearly empty partitions use little space, even after a restart."""
    with harness.Bus() as bus:
        disk = Disk(bus.directory, kind, 16 * DISK_BYTES)
        try:
            bus.data = disk.path / "data"
            bus.start()
            for topic in ("one", "two", "three"):
                bus.busctl("topic", "create", topic, "-p", str(PARTITIONS))
                for partition in range(PARTITIONS):
                    bus.busctl("produce", "-p", str(partition), topic, stdin="x\n")
            bus.busctl("topic", "create", "other", "-p", "1")
            first = produce_without_errors(bus, "other", 1, "worker.size=100000", count=200)
            assert bus.stop() == 0, bus.busd.tail()
            bus.start()
            second = produce_without_errors(bus, "other", 2, "worker.size=100000", count=200)
            history.expect_valid([first, second], bus.read_all("other"), min_acked=400)
            assert "is full" not in bus.busd.err(), bus.busd.tail()
        finally:
            bus.busd.kill()
            bus.remove_shared_memory()
            disk.close()


# ---- injected faults ----------------------------------------------------------------------------


class Fault:
    """Starts busd under the shim, with rules that apply while the fault is switched on."""

    def __init__(self, bus, rules):
        self.switch = bus.directory / "on"
        self.fault_log = bus.directory / "faults"
        bus.start(env=bus.environment(fault=rules, when=self.switch))

    def on(self):
        self.switch.touch()

    def off(self):
        self.switch.unlink()

    def wait_injected(self):
        """Waits until the fault has been injected at least once."""
        harness.until(lambda: self.fault_log.exists() and self.fault_log.read_text(), "the fault")


# For each thing that lacks space: the rules of the shim, and whether the fault starts early.
NO_SPACE = {
    "segments": ("before:fallocate@full-0:1+:ENOSPC", False),
    "the quota": ("before:fallocate@full-0:1+:EDQUOT", False),
    "spare segments": ("before:open@full-0/spare:1+:ENOSPC", True),
}
PRODUCERS = {"direct producer": SHORT_TIMEOUTS, "producer via the broker": VIA_BROKER}


@pytest.mark.parametrize("producer", PRODUCERS)
@pytest.mark.parametrize("what", NO_SPACE)
def test_preallocation(what, producer):
    """No space for {what}, {producer}.

    Producers get errors while preallocation fails, and then recover.

    An `early` fault starts before the first record. Started later, it would also prevent opening
    existing files, which a full disk does not."""
    (rules, early), settings = NO_SPACE[what], PRODUCERS[producer]
    with harness.Bus(settings=SETTINGS) as bus:
        fault = Fault(bus, rules)
        bus.busctl("topic", "create", "full", "-p", "1")
        bus.busctl("topic", "create", "other", "-p", "1")
        if early:
            fault.on()
        worker = bus.worker("produce", "full", 1, 0, *settings)
        other = bus.worker("produce", "other", 2, 0, *settings)
        # In total: after an early fault, the producer may already have filled its only segment.
        worker.until(lambda w: w.count("ack") >= 20, "20 acknowledgements")
        other.wait_for_lines("ack", 20)
        if not early:
            fault.on()
        expect_disk_full(worker, "full-0")
        expect_busctl_disk_full(bus, "full")
        fault.wait_injected()
        other.wait_for_lines("ack", 500)
        fault.off()
        worker.wait_for_lines("ack", 500)
        stop_cleanly(worker, other)
        violations = history.check([worker], bus.read_all("full"))
        violations += history.check([other], bus.read_all("other"))
        assert not violations, violations[:20]
        assert other.count("fail") == 0, other.tail()
        assert bus.stop() == 0, bus.busd.tail()


def test_indexes():
    """No space for indexes.

    A failure to write indexes is only logged. They are written once there is space."""
    with harness.Bus(settings=SETTINGS) as bus:
        fault = Fault(
            bus,
            "before:pwrite@index:1+:ENOSPC;before:write@index:1+:ENOSPC;"
            "before:open@index:1+:ENOSPC",
        )
        bus.busctl("topic", "create", "t", "-p", "1")
        fault.on()
        first = bus.worker("produce", "t", 1, 2000, "worker.size=1000")
        assert first.wait() == 0, first.tail()
        fault.wait_injected()
        bus.busd.wait_for_line("t-0.*(no space|disk|space left)")
        history.expect_valid([first], bus.read_all("t"), min_acked=2000)
        seek = bus.worker("consume", "t", 0, 100, "worker.from=1500")
        assert seek.wait() == 0 and seek.lines()[0].startswith("read 0 1500 "), seek.tail()
        fault.off()
        second = bus.worker("produce", "t", 2, 2000, "worker.size=1000")
        assert second.wait() == 0, second.tail()
        directory = bus.partition_dir("t")
        harness.until(
            lambda: all(
                path.with_suffix(".index").exists()
                and path.with_suffix(".index").stat().st_size > 0
                for path in sorted(directory.glob("0*.log"))
                if path.stat().st_size > 0 and path != sorted(directory.glob("0*.log"))[-1]
            ),
            "indexes of every closed segment",
            detail=bus.busd.tail,
        )
        history.expect_valid([first, second], bus.read_all("t"), min_acked=4000)
        assert bus.stop() == 0, bus.busd.tail()


def test_retention():
    """Retention runs although there is no space for indexes.

    Retention frees space, so it must not wait for indexes that need space."""
    settings = {**SETTINGS, "log.retention.check.interval.ms": 100}
    with harness.Bus(settings=settings) as bus:
        fault = Fault(bus, "before:pwrite@index:1+:ENOSPC;before:open@index:1+:ENOSPC")
        bus.busctl("topic", "create", "t", "-p", "1")
        produce_without_errors(bus, "t", 1, "worker.size=1000", count=4000)
        directory = bus.partition_dir("t")
        segments = sorted(directory.glob("0*.log"))
        assert len(segments) > 2, segments
        harness.until(
            lambda: all(path.with_suffix(".index").exists() for path in segments[:-1]), "indexes"
        )
        fault.on()
        produce_without_errors(bus, "t", 2, "worker.size=1000", count=100)
        fault.wait_injected()
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=1000")
        harness.until(lambda: not segments[0].exists(), "space", detail=bus.busd.tail)
        fault.off()
        assert bus.stop() == 0, bus.busd.tail()


def expect_metadata_rejected(bus, fault, worker):
    """While the fault is on, metadata changes fail but producing continues."""
    fault.on()
    rejected = bus.busctl("topic", "create", "late", check=False)
    assert rejected.returncode == 1 and "space" in rejected.stderr, rejected
    assert "meta" in rejected.stderr, rejected
    fault.wait_injected()
    worker.wait_for_lines("ack", 1000)
    listed = bus.busctl("topic", "list").stdout
    assert "late" not in listed.split() and "t" in listed.split(), listed
    fault.off()


def metadata(*writes):
    """When LMDB has no space, metadata changes fail, producing continues, and busd recovers."""
    with harness.Bus(settings=SETTINGS) as bus:
        fault = Fault(bus, ";".join(f"before:{write}:1+:ENOSPC" for write in writes))
        bus.busctl("topic", "create", "t", "-p", "1")
        worker = bus.worker("produce", "t", 1, 0, "worker.size=1000")
        bus.wait_first_checkpoint("t")
        expect_metadata_rejected(bus, fault, worker)
        bus.busctl("topic", "create", "late")
        # A fault that starts in the middle of a commit hits the meta page, whatever the rule.
        has_reopened = "reopened" in bus.busd.err()
        if "+dsync" in fault.fault_log.read_text():
            bus.busd.wait_for_line("reopened")
        else:
            assert META_PAGE not in writes and not has_reopened, bus.busd.tail()
        produce_without_errors(bus, "late", 3)
        worker.wait_for_lines("ack", 100)
        stop_cleanly(worker)
        history.expect_valid([worker], bus.read_all("t"))
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        history.expect_valid([worker], bus.read_all("t"))


def test_no_space_lmdb():
    """No space for LMDB."""
    metadata("write@data.mdb", "pwrite@data.mdb")


def test_no_space_lmdb_meta():
    """No space for LMDB's meta page, which requires reopening LMDB."""
    metadata(META_PAGE)
