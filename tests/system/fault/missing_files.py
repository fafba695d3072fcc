# SPDX-License-Identifier: Apache-2.0
"""Each kind of file of a partition is deleted, emptied or shortened, while busd runs,
after a stop and after a crash. Every combination has its own topic. Without SHMBUS_ROUNDS, the test
runs a sample that has every kind of file for every kind of topic.

Each kind of reader gets the records that remain, no offset is used twice, and the consumer, health
and `log verify` name what is missing. A replica is repaired."""

import collections
import contextlib
import functools
import itertools
import os
import re
import struct

import cluster
import cluster_load
import harness
import pytest
import waiting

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


def verify(bus, topic):
    return bus.busctl("log", "verify", directory_of(bus, topic), check=False).stderr


def check_verify(bus, topic, lost):
    harness.until(
        lambda: named_offsets(verify(bus, topic)) == lost,
        "log verify",
        detail=lambda: verify(bus, topic),
    )


# `lost` has the lost offsets of each topic, and `reports` what `log verify` printed without busd.
Outcome = collections.namedtuple("Outcome", "bus lost reports")


def is_verified_without_busd(state, topic):
    """Only busd knows where a log starts and ends, so the loss must be in the middle."""
    return state == "stopped" and topic.split(".")[1] == "middle" and not topic.startswith("memory")


def apply_faults(bus, state, topics):
    for topic in topics:
        wait_stored(bus, topic)
    if state == "running":
        with bus.paused():
            return Outcome(bus, {topic: change_files(bus, topic) for topic in topics}, {})
    if state == "stopped":
        assert bus.stop() == 0, bus.busd.tail()
    else:
        bus.kill()
    lost = {topic: change_files(bus, topic) for topic in topics}
    reports = {
        topic: verify(bus, topic) for topic in topics if is_verified_without_busd(state, topic)
    }
    bus.start()
    return Outcome(bus, lost, reports)


SINGLE = {state: topics_for(state, "plain", "compacted", "memory") for state in STATES}
REPLICATED = {
    state: [f"{topic}.{state}" for topic in topics_for(state, "replicated")] for state in STATES
}


def each_topic(topics):
    rows = [(state, topic) for state in STATES for topic in topics[state]]
    return pytest.mark.parametrize("state, topic", rows)


def each_verified_topic(topics):
    rows = [topic for topic in topics["stopped"] if is_verified_without_busd("stopped", topic)]
    return pytest.mark.parametrize("topic", rows)


@pytest.fixture(scope="module")
def single():
    """A function that returns the outcome for a state of busd. Its first call starts the bus."""

    @functools.cache
    def outcome(state):
        bus = stack.enter_context(harness.Bus(settings=SETTINGS))
        bus.start()
        for topic in SINGLE[state]:
            create(bus, topic)
            bus.busctl("consume", "-G", f"g.{topic}", "-c", "1", "-f", "%o\n", topic)
        return apply_faults(bus, state, SINGLE[state])

    with contextlib.ExitStack() as stack:
        yield outcome


@pytest.mark.needs("kcat")
@each_topic(SINGLE)
def test_readers(single, state, topic):
    """Readers get the remaining records of {topic}, which was changed while busd was {state}."""
    bus, lost = single(state).bus, single(state).lost[topic]
    remaining = sorted(written(topic) - lost)
    group = bus.busctl("consume", "-G", f"g.{topic}", "-e", "-f", "%o\n", topic)
    assert numbers(group) == [offset for offset in remaining if offset > 0], group
    assert named_offsets(group.stderr) == lost - {0}, group
    address = "{}:{}".format(*bus.kafka()[0])
    kcat = ("kcat", "-b", address, "-X", "fetch.wait.max.ms=10", "-C", "-e", "-f", "%o\n")
    assert numbers(bus.run(*kcat, "-t", topic)) == remaining
    bus.busctl("produce", "-k", ":", topic, stdin="key:new\n")
    assert numbers(bus.busctl("consume", "-e", "-f", "%o\n", topic)) == remaining + [RECORDS]
    jobs = bus.busctl("work", "--print", "-c", len(remaining) + 1, topic).stdout.split()
    assert jobs == [VALUE] * len(remaining) + ["new"], len(jobs)
    if topic.startswith("memory") and int(segments_of(bus, topic)[0].stem) > 0:
        # Recovery cannot tell this from recycling or a reboot, and lets the log start later.
        assert set(range(bus.partitions(topic)[0]["start_offset"])) == lost
    elif lost:
        check_verify(bus, topic, lost)


@each_verified_topic(SINGLE)
def test_verify(single, topic):
    """log verify without busd: {topic}."""
    _, lost, reports = single("stopped")
    assert named_offsets(reports[topic]) == lost[topic], reports[topic]


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={"offsets.topic.num.partitions": 1}) as shared:
        yield shared
        shared.wait_healthy()


@pytest.fixture(scope="module")
def replicated(brokers):
    """Like single(). Each state has another victim, which leads some of the topics."""

    @functools.cache
    def outcome(state):
        brokers.wait_healthy()
        victim = brokers.node(STATES.index(state) + 1)
        for topic in REPLICATED[state]:
            create(victim, topic)
        return apply_faults(victim, state, REPLICATED[state])

    return outcome


@each_topic(REPLICATED)
def test_repair(brokers, replicated, state, topic):
    """A replica of {topic} that was changed while busd was {state} is repaired."""

    def stored(broker):
        return cluster_load.stored_batches(broker, topic, 0)

    victim = replicated(state).bus
    done = victim.busctl("consume", "-c", RECORDS, "-f", "%o\n", topic)
    assert numbers(done) == list(range(RECORDS)), done
    for other in brokers.others(victim):
        brokers.until(lambda: stored(victim) == stored(other), "the repair")
    assert len(stored(victim)) == RECORDS


@each_verified_topic(REPLICATED)
def test_verify_replica(replicated, topic):
    """log verify without busd: {topic}."""
    _, lost, reports = replicated("stopped")
    assert named_offsets(reports[topic]) == lost[topic], reports[topic]


def test_reader_is_first():
    """A reader gets missing records from another replica.

    A reader reaches the changed file of the leader or a follower before busd has noticed."""
    with cluster.Cluster(3, settings={"offsets.topic.num.partitions": 1}) as brokers:
        cases = itertools.product(CHANGES, ("leader", "follower"), ("consume", "work"))
        for how, role, command in cases:
            topic = f"replicated.first.{how}.{role}.{command}"
            create(brokers.node(1), topic)
            leader = brokers.leader(topic)
            victim = leader if role == "leader" else brokers.others(leader)[0]
            apply_faults(victim, "running", [topic])
            options = ["--print"] if command == "work" else []
            done = victim.busctl(command, *options, "-c", RECORDS, topic)
            assert done.stdout.split() == [VALUE] * RECORDS
            brokers.wait_healthy()


def test_health_and_restore():
    """Health names a missing file until it is back.

    busd notices a loss without a reader, and remembers it until the file is back."""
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


def test_unused_log():
    """Health names the loss of an unused log after a restart.

    Neither a client nor retention opens the log after the restart."""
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


def test_quarantined_records():
    """Health names the records that recovery has removed.

    A sector after the checkpoint is zeroed, which recovery cannot tell from a torn write."""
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


def test_moved_back():
    """A file is moved back under a running busd."""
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


def test_no_reset():
    """With auto.offset.reset=none, a loss is an error."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "plain.middle.deleted")
        wait_stored(bus, "plain.middle.deleted")
        lost = change_files(bus, "plain.middle.deleted")
        options = ("-e", "-o", "0", "-X", "auto.offset.reset=none", "-f", "%o\n")
        done = bus.busctl("consume", *options, "plain.middle.deleted", check=False)
        assert done.returncode == 1 and named_offsets(done.stderr) == lost, done


def test_member_waits_for_recovery():
    """A new member waits for a recovery that outlasts its attempt to open the partition."""
    with harness.Bus(settings=SETTINGS) as bus:
        slow = bus.directory / "slow"
        bus.start(env=bus.environment(fault="worker:fallocate@/t-0:1+:hold", when=slow))
        create(bus, "t")
        wait_stored(bus, "t")

        # The recovery cannot begin while the next segment is being preallocated.
        slow.touch()
        bus.busctl("produce", "--acks", 1, "-X", "batch.size=128", "t", stdin=f"{VALUE}\n" * 12)
        harness.until((bus.directory / "faults").exists, "the preallocation")
        os.truncate(segments_of(bus, "t")[-1], 0)

        command = bus.program("busctl"), "--socket", bus.socket, "consume", "-G", "g", "-c", 1, "t"
        member = bus.spawn(command, "member")
        bus.busd.wait_for_line("starting a new generation")
        waiting.let_time_pass(0.8)  # more than READER_BUSD_WAIT_MS
        slow.unlink()
        assert member.wait() == 0, member.tail()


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


def test_emptied_under_producer():
    """The active segment is emptied under a producer."""
    writer_continues(0)


def test_shortened_under_producer():
    """The active segment is shortened under a producer."""
    writer_continues(5000)
