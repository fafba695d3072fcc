# SPDX-License-Identifier: Apache-2.0
"""Each kind of file of a partition is deleted, emptied or shortened, while busd runs,
after a stop and after a crash. Every combination has its own topic. Without SHMBUS_ROUNDS, the test
runs a sample that has every kind of file for every kind of topic.

Each kind of reader gets the records that remain, no offset is used twice, and the consumer, health
and `log verify` name what is missing. A replica is repaired."""

import itertools
import os
import re
import struct

import cluster
import cluster_load
import harness
import tap

RECORDS = 70
VALUE = "x" * 50000
SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "listeners": "127.0.0.1:0",
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.backoff.ms": 100,
    "log.initial.task.delay.ms": 0,
    "offsets.topic.num.partitions": 1,
}
STATES = ("running", "stopped", "killed")
CHANGES = ("deleted", "emptied", "shortened")
KINDS = {
    "plain": (),
    "compacted": ("-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=0.01"),
    "memory": ("-c", "storage.type=memory"),
    "replicated": ("-r", "3"),
}
SUPERSEDED = {3, 23, 43}  # have the key of the next record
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


def topics_for(state, *kinds):
    def is_sampled(kind, which, how):
        turn = list(KINDS).index(kind) + list(FILES).index(which)
        return state == STATES[turn % 3] and how == CHANGES[(turn // 3 + turn) % 3]

    cases = itertools.product(kinds, FILES, CHANGES)
    return [".".join(c) for c in cases if "SHMBUS_ROUNDS" in os.environ or is_sampled(*c)]


def directory_of(bus, topic):
    if topic.startswith("memory"):
        return next(path for shm in bus.shm_directories() for path in shm.rglob(f"{topic}-0"))
    return bus.partition_dir(topic)


def segments_of(bus, topic):
    return sorted(directory_of(bus, topic).glob("0*.log"))


def written(topic):
    return set(range(RECORDS)) - (SUPERSEDED if topic.startswith("compacted") else set())


def create(bus, topic):
    bus.busctl("topic", "create", topic, "-p", "1", *KINDS.get(topic.split(".")[0], ()))
    lines = "".join(f"{n + (n in SUPERSEDED)}:{VALUE}\n" for n in range(RECORDS))
    bus.busctl("produce", "-X", "batch.size=128", "-k", ":", topic, stdin=lines)


def wait_stored(bus, topic):
    """Waits until the segments have their names, and have been compacted or replicated."""

    def stored():
        paths = segments_of(bus, topic)
        return {offset for path in paths for _, offsets in batches(path) for offset in offsets}

    harness.until(lambda: stored() == written(topic), f"the segments of {topic}", detail=stored)


def change_files(bus, topic):
    """Applies the fault that the topic is named after. Returns the offsets that it removes."""
    _, which, how = topic.split(".")[:3]
    segments = segments_of(bus, topic)
    others = {path for path in directory_of(bus, topic).iterdir() if path.suffix != ".new"}
    lost = set()
    for path in FILES[which](segments, others - set(segments)):
        found = list(batches(path)) if path in segments else [(path.stat().st_size, [])]
        size = found[-1][0] * 4 // 7 if how == "shortened" else 0
        gone = [offset for end, offsets in found if end > size for offset in offsets]
        lost.update(range(gone[0], gone[-1] + 1) if gone else ())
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


def check_verify(bus, topic, lost):
    def verify():
        return bus.busctl("log", "verify", directory_of(bus, topic), check=False).stderr

    harness.until(lambda: named_offsets(verify()) == lost, "log verify", detail=verify)


def check_readers(bus, topic, lost):
    remaining = sorted(written(topic) - lost)
    group = bus.busctl("consume", "-G", f"g.{topic}", "-e", "-f", "%o\n", topic)
    assert numbers(group) == [offset for offset in remaining if offset > 0], group
    assert named_offsets(group.stderr) == lost - {0}, group
    address = "{}:{}".format(*bus.kafka()[0])
    kcat = ("kcat", "-b", address, "-X", "fetch.wait.max.ms=10", "-C", "-e", "-f", "%o\n")
    assert numbers(bus.run(*kcat, "-t", topic)) == remaining
    bus.busctl("produce", "-k", ":", topic, stdin="key:new\n")
    assert numbers(bus.busctl("consume", "-e", "-f", "%o\n", topic)) == remaining + [RECORDS]
    jobs = bus.busctl("work", "-c", len(remaining) + 1, topic).stdout.split()
    assert jobs == [VALUE] * len(remaining) + ["new"], len(jobs)
    if topic.startswith("memory") and int(segments_of(bus, topic)[0].stem) > 0:
        # Recovery cannot tell this from recycling or a reboot, and lets the log start later.
        assert set(range(bus.partitions(topic)[0]["start_offset"])) == lost
    elif lost:
        check_verify(bus, topic, lost)


def apply_faults(bus, state, topics):
    """Returns the lost offsets of each topic."""
    for topic in topics:
        wait_stored(bus, topic)
    if state == "running":
        with bus.paused():
            return {topic: change_files(bus, topic) for topic in topics}
    if state == "stopped":
        assert bus.stop() == 0, bus.busd.tail()
    else:
        bus.kill()
    lost = {topic: change_files(bus, topic) for topic in topics}
    for topic in topics:
        # Only busd knows where a log starts and ends.
        is_inside = lost[topic] and topic.split(".")[1] == "middle"
        if state == "stopped" and is_inside and not topic.startswith("memory"):
            tap.run(f"log verify without busd: {topic}", check_verify, bus, topic, lost[topic])
    bus.start()
    return lost


def matrix(state):
    topics = topics_for(state, "plain", "compacted", "memory")
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        for topic in topics:
            create(bus, topic)
            bus.busctl("consume", "-G", f"g.{topic}", "-c", "1", "-f", "%o\n", topic)
        lost = apply_faults(bus, state, topics)
        for topic in topics:
            tap.run(f"{state}: {topic}", check_readers, bus, topic, lost[topic], needs=["kcat"])


def check_repair(brokers, victim, topic):
    def stored(broker):
        return cluster_load.stored_batches(broker, topic, 0)

    done = victim.busctl("consume", "-c", RECORDS, "-f", "%o\n", topic)
    assert numbers(done) == list(range(RECORDS)), done
    for other in brokers.others(victim):
        brokers.until(lambda: stored(victim) == stored(other), "the repair")
    assert len(stored(victim)) == RECORDS


def replicated_matrix():
    """The broker that loses files leads some of the topics."""
    with cluster.Cluster(3, settings={"offsets.topic.num.partitions": 1}) as brokers:
        for victim, state in zip(brokers, STATES):
            topics = [f"{topic}.{state}" for topic in topics_for(state, "replicated")]
            for topic in topics:
                create(victim, topic)
            apply_faults(victim, state, topics)
            for topic in topics:
                tap.run(topic, check_repair, brokers, victim, topic)
            brokers.wait_healthy()


def reader_is_first():
    """A reader reaches the changed file of the leader or a follower before busd has noticed."""
    with cluster.Cluster(3, settings={"offsets.topic.num.partitions": 1}) as brokers:
        cases = itertools.product(CHANGES, ("leader", "follower"), ("consume", "work"))
        for how, role, command in cases:
            topic = f"replicated.first.{how}.{role}.{command}"
            create(brokers.node(1), topic)
            leader = brokers.leader(topic)
            victim = leader if role == "leader" else brokers.others(leader)[0]
            apply_faults(victim, "running", [topic])
            assert victim.busctl(command, "-c", RECORDS, topic).stdout.split() == [VALUE] * RECORDS
            brokers.wait_healthy()


def health_and_restore():
    """busd notices a loss without a reader, and remembers it until the file is back."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "t")
        wait_stored(bus, "t")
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


def unused_log():
    """Neither a client nor retention opens the log after the restart."""
    with harness.Bus(settings={**SETTINGS, "log.initial.task.delay.ms": 3600000}) as bus:
        bus.start()
        create(bus, "t")
        wait_stored(bus, "t")
        segments_of(bus, "t")[1].unlink()
        bus.wait_problem("missing_records")
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        assert "lost records" in bus.busctl("health", check=False).stdout
        bus.busctl("health", "--acknowledge", "--class", "loss", "-t", 60)


def quarantined_records():
    """A sector after the checkpoint is zeroed, which recovery cannot tell from a torn write."""
    with harness.Bus(settings={"log.initial.task.delay.ms": 3600000}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        writer = bus.worker("produce", "t", 1, 0, "worker.size=2000", "worker.pause_us=20000")
        writer.wait_for_lines("ack", 1)
        bus.kill()
        writer.wait_for_lines("ack", 8)
        writer.kill()
        bus.remove_shared_memory()
        path = segments_of(bus, "t")[0]
        with open(path, "r+b") as file:
            file.seek(list(batches(path))[-5][0] + 100)
            file.write(bytes(1024))
        bus.start()
        bus.partitions("t")
        bus.wait_problem("data_loss", text="*.cut files")
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        bus.wait_problem("data_loss", text="*.cut files")
        bus.busctl("health", "--acknowledge", check=False)
        bus.wait_problem("data_loss", present=False)
        assert path.with_suffix(".log.cut").exists()
        harness.until(lambda: "t-0" not in bus.busctl("health", check=False).stdout, "health")


def moved_back():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "t")
        wait_stored(bus, "t")
        path = segments_of(bus, "t")[1]
        path.rename(bus.directory / "moved")
        assert len(numbers(bus.busctl("consume", "-e", "-f", "%o\n", "t"))) < RECORDS
        (bus.directory / "moved").rename(path)
        assert numbers(bus.busctl("consume", "-e", "-f", "%o\n", "t")) == list(range(RECORDS))
        bus.wait_problem("missing_records", False)


def no_reset():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "plain.middle.deleted")
        wait_stored(bus, "plain.middle.deleted")
        lost = change_files(bus, "plain.middle.deleted")
        options = ("-e", "-o", "0", "-X", "auto.offset.reset=none", "-f", "%o\n")
        done = bus.busctl("consume", *options, "plain.middle.deleted", check=False)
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


for busd_state in STATES:
    matrix(busd_state)
replicated_matrix()
tap.run("a reader gets missing records from another replica", reader_is_first)
tap.run("health names a missing file until it is back", health_and_restore)
tap.run("health names the loss of an unused log after a restart", unused_log)
tap.run("health names the records that recovery has removed", quarantined_records)
tap.run("a file is moved back under a running busd", moved_back)
tap.run("with auto.offset.reset=none, a loss is an error", no_reset)
tap.run("the active segment is emptied under a producer", writer_continues, 0)
tap.run("the active segment is shortened under a producer", writer_continues, 5000)
tap.done()
