# SPDX-License-Identifier: Apache-2.0
"""Fault F28: each kind of file of a partition is deleted, emptied or shortened, while busd runs,
after a stop and after a crash. Every combination has its own topic.

Each kind of reader gets the records that remain, no offset is used twice, and the consumer, health
and `log verify` name what is missing."""

import itertools
import os
import re
import struct

import harness
import tap

RECORDS = 70
VALUE = "x" * 50000
SETTINGS = {**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0"}
FILES = {
    "first": lambda segments, _: segments[:1],
    "middle": lambda segments, _: segments[1:2],
    "closed": lambda segments, _: segments[:-1],
    "active": lambda segments, _: segments[-1:],
    "segments": lambda segments, _: segments,
    "indexes": lambda _, others: [path for path in others if path.name.endswith("index")],
    "others": lambda _, others: [path for path in others if not path.name.endswith("index")],
}


def batches(path):
    """Yields the end position and the offsets of each batch of a segment."""
    data, at = path.read_bytes(), 0
    while at + 61 <= len(data):
        base, length, delta = struct.unpack_from(">qi11xi", data, at)
        if length == 0:
            return
        at += 12 + length
        yield at, range(base, base + delta + 1)


def segments_of(bus, topic):
    return sorted(bus.partition_dir(topic).glob("0*.log"))


def create(bus, topic):
    bus.busctl("topic", "create", topic, "-p", "1")
    bus.busctl("produce", "-X", "batch.size=128", topic, stdin=f"{VALUE}\n" * RECORDS)
    harness.until(lambda: len(segments_of(bus, topic)) == 4, "the names of the segments")


def change_files(bus, topic):
    """Applies the fault that the topic is named after. Returns the offsets that it removes."""
    which, how = topic.split(".")
    segments = segments_of(bus, topic)
    others = {path for path in bus.partition_dir(topic).iterdir() if path.suffix != ".new"}
    lost = set()
    for path in FILES[which](segments, others - set(segments)):
        found = list(batches(path)) if path in segments else [(path.stat().st_size, [])]
        size = found[-1][0] * 4 // 7 if how == "shortened" else 0
        lost.update(*(offsets for end, offsets in found if end > size))
        if how == "deleted":
            path.unlink()
        else:
            os.truncate(path, size)
    return lost


def numbers(done):
    assert done.returncode == 0, done
    return [int(word) for word in done.stdout.split()]


def named_offsets(text):
    ranges = re.findall(r"offsets (\d+) to (\d+)", text)
    return {offset for first, last in ranges for offset in range(int(first), int(last) + 1)}


def check_readers(bus, topic, lost):
    remaining = sorted(set(range(RECORDS)) - lost)
    group = bus.busctl("consume", "-G", f"g.{topic}", "-e", "-f", "%o\n", topic)
    assert numbers(group) == [offset for offset in remaining if offset > 0], group
    assert named_offsets(group.stderr) == lost - {0}, group
    address = "{}:{}".format(*bus.kafka()[0])
    kcat = ("kcat", "-b", address, "-X", "fetch.wait.max.ms=10", "-C", "-e", "-f", "%o\n")
    assert numbers(bus.run(*kcat, "-t", topic)) == remaining
    bus.busctl("produce", topic, stdin="new\n")
    assert numbers(bus.busctl("consume", "-e", "-f", "%o\n", topic)) == remaining + [RECORDS]
    jobs = bus.busctl("work", "-c", len(remaining) + 1, topic).stdout.split()
    assert jobs == [VALUE] * len(remaining) + ["new"], len(jobs)
    if lost:

        def verify():
            return bus.busctl("log", "verify", bus.partition_dir(topic), check=False).stderr

        harness.until(lambda: named_offsets(verify()) == lost, "log verify", detail=verify)


def matrix(state):
    topics = [".".join(p) for p in itertools.product(FILES, ("deleted", "emptied", "shortened"))]
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        for topic in topics:
            create(bus, topic)
            bus.busctl("consume", "-G", f"g.{topic}", "-c", "1", "-f", "%o\n", topic)
        if state == "stopped":
            assert bus.stop() == 0, bus.busd.tail()
        elif state == "killed":
            bus.kill()
        if state == "running":
            with bus.paused():
                lost = {topic: change_files(bus, topic) for topic in topics}
        else:
            lost = {topic: change_files(bus, topic) for topic in topics}
            bus.start()
        for topic in topics:
            tap.run(f"{state}: {topic}", check_readers, bus, topic, lost[topic], needs=["kcat"])


def health_and_restore():
    """busd notices a loss without a reader, and remembers it until the file is back."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "t")
        first, second = segments_of(bus, "t")[:2]
        first.rename(bus.directory / "moved")
        for _ in range(2):
            bus.wait_problem("missing_records")
            text = bus.busctl("health", check=False).stdout
            assert named_offsets(" ".join(text.split())) == set(range(int(second.stem))), text
            assert bus.stop() == 0, bus.busd.tail()
            bus.start()
            assert numbers(bus.busctl("consume", "-c", "1", "-f", "%o", "t")) == [int(second.stem)]
        assert bus.stop() == 0, bus.busd.tail()
        (bus.directory / "moved").rename(first)
        bus.start()
        assert numbers(bus.busctl("consume", "-e", "-f", "%o\n", "t")) == list(range(RECORDS))
        bus.wait_problem("missing_records", False)


def no_reset():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "middle.deleted")
        lost = change_files(bus, "middle.deleted")
        options = ("-e", "-o", "0", "-X", "auto.offset.reset=none", "-f", "%o\n")
        done = bus.busctl("consume", *options, "middle.deleted", check=False)
        assert done.returncode == 1 and named_offsets(done.stderr) == lost, done


def writer_continues(size):
    """A producer that does not notice the truncation leaves a hole before its next records."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        writer = bus.worker("produce", "t", 1, 0, "worker.size=1000", "worker.pause_us=5000")
        writer.wait_for_lines("ack", 30)
        with bus.paused():
            os.truncate(segments_of(bus, "t")[0], size)
            first_safe = writer.count("ack") + 2
            writer.wait_for_lines("ack", 10)
        bus.wait_problem("missing_records")
        writer.wait_for_lines("ack", 10)
        assert writer.stop() == 0, writer.tail()
        acked = [int(line.split()[4]) for line in writer.lines() if line.startswith("ack")]
        read = numbers(bus.busctl("consume", "-e", "-f", "%o\n", "t"))
        assert acked == sorted(set(acked)) and set(acked[first_safe:]) <= set(read), (acked, read)


for busd_state in ("running", "stopped", "killed"):
    matrix(busd_state)
tap.run("health names a missing file until it is back", health_and_restore)
tap.run("with auto.offset.reset=none, a loss is an error", no_reset)
tap.run("the active segment is emptied under a producer", writer_continues, 0)
tap.run("the active segment is shortened under a producer", writer_continues, 5000)
tap.done()
