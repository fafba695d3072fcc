# SPDX-License-Identifier: Apache-2.0
"""Tests the mover: a scheduled job is never lost and never early, whatever happens meanwhile.

The cases write to TOPIC.later as a Kafka producer does. The simulator's model share-group has the
races that need exact timing.

    SHMBUS_SEED     chooses the jobs and what a power cut destroys (1)
    SHMBUS_ROUNDS   how often each fault strikes (1)"""

import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import random
import signal
import struct
import sys
import threading
import time

import cluster
import disk
import harness
import pytest
import web

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, txn  # noqa: E402

SEED = int(os.environ.get("SHMBUS_SEED", 1))
ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 1))
QUEUE, LATER = "mail", "mail.later"
HOUR_MS = 3600_000
INVALID_RECORD = 87

# Per second. busd updates the counts of each queue every two seconds, and has a few other timers.
IDLE_QUEUES = 20
IDLE_WAKEUPS_MAX = IDLE_QUEUES / 2 + 5
SMALL_WINDOW = {"groups.max.bytes": 65536}  # about 400 jobs

# Prints the job's value, which is its id, and the time in microseconds.
WORKER = 'read -r id; echo "ran $id ${EPOCHREALTIME/[.,]/}"'


def now_ms():
    return time.time_ns() // 10**6


def job(name, in_ms=0, value=b"x", headers=()):
    """Returns the record of a job that is due in `in_ms`."""
    return fixture.NOW, f"{now_ms() + in_ms}/{name}".encode(), value, list(headers)


def tombstone(record):
    return fixture.NOW, record[1], None, []


def keys(records):
    return [record[1] for record in records]


def try_send(bus, records, codec=batches.NONE):
    with connection.Client(bus.socket) as client:
        return fixture.produce(client, LATER, batches.build(records, codec), acks=-1)["ErrorCode"]


def send(bus, *records, codec=batches.NONE):
    assert try_send(bus, records, codec) == 0


def read(bus, topic=QUEUE):
    """Returns the records of a topic's partition 0, in the form of job()."""
    found, offset = [], 0
    with connection.Client(bus.socket) as client:
        while True:
            row = fixture.fetch(client, topic, version=12, offset=offset)
            assert row["ErrorCode"] == 0, row
            if offset == row["HighWatermark"]:
                return found
            for header, records in batches.read(row["Records"]):
                found += [record[1:] for record in records]
                offset = header["BaseOffset"] + header["LastDelta"] + 1


def wait_moved(bus, count):
    """Waits until the queue's topic has `count` records, and returns them."""
    harness.until(lambda: bus.partitions(QUEUE)[0]["end_offset"] >= count, f"{count} moved jobs")
    return read(bus)


def scheduled(bus):
    (row,) = bus.json("queue", "list")
    return row["scheduled"], row["has_more_scheduled"]


def wait_scheduled(bus, count):
    harness.until(lambda: scheduled(bus) == (count, False), f"{count} scheduled jobs")


def create(bus, *options):
    bus.busctl("queue", "create", QUEUE, *options)
    bus.busctl("topic", "create", LATER)


def test_moves_due_jobs(bus):
    """Due jobs arrive in the order of their times, with their ids and headers. The others are
    counted, and wait through a crash."""
    bus.start()
    create(bus)
    assert scheduled(bus) == (0, False) and not bus.partition_dir(LATER).exists()

    waiting, cancelled = job("waiting", HOUR_MS), job("cancelled", -3000)
    first, second = job("b", -2000, b"", [("h", b"1"), ("null", None)]), job("a", -1000, b"old")
    soon, replaced = job("soon", 300), (*second[:2], b"new", [])
    send(bus, waiting, soon, second, cancelled, first, tombstone(cancelled), replaced)
    moved = wait_moved(bus, 3)
    assert [record[1:] for record in moved] == [first[1:], replaced[1:], soon[1:]]
    assert moved[2][0] >= int(soon[1].split(b"/")[0])
    wait_scheduled(bus, 1)

    bus.kill()
    bus.start()
    last = job("last")
    send(bus, last)
    assert keys(wait_moved(bus, 4))[3:] == [last[1]]
    wait_scheduled(bus, 1)
    send(bus, tombstone(waiting))
    assert scheduled(bus) == (0, False)


def test_counts():
    """The metrics and the console count the scheduled jobs."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        create(bus, "-p", 2)
        send(bus, job("a", HOUR_MS), job("b", HOUR_MS))
        assert scheduled(bus) == (2, False)
        assert b'\nshmbus_topic_scheduled_jobs{topic="mail"} 2\n' in web.get(bus, "/metrics").body

        def console_counts():
            (group,) = web.get(bus, "/api/groups").json()["groups"]
            return sorted(row.get("scheduled", -1) for row in group["offsets"])

        harness.until(lambda: console_counts() == [0, 2], "the console's count")


def test_more_jobs_than_the_window():
    """With more jobs than fit in memory, each is moved once, and the count is a lower bound."""
    with harness.Bus(settings=SMALL_WINDOW) as bus:
        bus.start()
        create(bus)
        due = [job(i, -1000 * (i % 7)) for i in range(2000)]
        cancelled, waiting = due[::5], [job(i, HOUR_MS) for i in range(600)]
        records = due + waiting
        random.Random(SEED).shuffle(records)
        send(bus, *records, *map(tombstone, cancelled))

        expected = sorted(set(keys(due)) - set(keys(cancelled)))
        wait_moved(bus, len(expected))
        harness.until(lambda: len(read(bus, LATER)) == len(due) * 2 + len(waiting), "tombstones")
        count, has_more = scheduled(bus)
        assert 0 < count < len(waiting) and has_more
        assert f" {count}+ " in bus.busctl("queue", "list").stdout

        bus.expect_restart()
        send(bus, *map(tombstone, waiting[1:]))
        wait_scheduled(bus, 1)
        assert sorted(keys(read(bus))) == expected


def start_with_clock(bus):
    """Starts busd, and returns a function that sets its wall clock some hours ahead."""
    path = bus.directory / "clock"
    path.write_bytes(bytes(8))
    bus.start(
        env=bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(path)})
    )

    def set_clock(hours):
        with open(path, "r+b") as file:
            file.write(struct.pack("=q", hours * 3600))

    return set_clock


def test_clock_in_1970(bus):
    """A broker whose clock is not set accepts times in 1970. Later, they can still be cancelled."""
    set_clock = start_with_clock(bus)
    create(bus)
    set_clock(1 - now_ms() // HOUR_MS)
    early = fixture.NOW, b"%d/early" % (24 * HOUR_MS), b"x", []
    send(bus, early)
    wait_scheduled(bus, 1)

    set_clock(0)
    assert keys(wait_moved(bus, 1)) == keys([early])
    assert try_send(bus, [early]) == INVALID_RECORD
    send(bus, tombstone(early))


def test_transactions(bus):
    """Only committed records count. A job waits while an open transaction may cancel it, but the
    other jobs do not. The mover also notices that the clock was set."""
    set_clock = start_with_clock(bus)
    create(bus)
    expected = []
    with connection.Client(bus.socket) as client:
        producer = txn.start(client, "shop", txn.V2)
        for hours, commits in (1, False), (2, True):
            held, other = job("held", hours * HOUR_MS - 2), job("other", hours * HOUR_MS - 1)
            inside = job("inside")
            send(bus, held, other)

            fields = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch, "BaseSequence": 0}
            batch = batches.build([inside, tombstone(held)], Attributes=txn.TRANSACTIONAL, **fields)
            data = [{"Name": LATER, "PartitionData": [{"Index": 0, "Records": batch}]}]
            assert producer.request("Produce", Acks=-1, TimeoutMs=60000, TopicData=data) == 0
            set_clock(hours)
            expected.append(other)
            assert keys(wait_moved(bus, len(expected))) == keys(expected)

            assert (producer.commit() if commits else producer.abort()) == 0
            expected.append(inside if commits else held)
            wait_moved(bus, len(expected))
            wait_scheduled(bus, 0)
            assert keys(read(bus)) == keys(expected)


@pytest.mark.parametrize("count", [1, 1000])
def test_too_large(count):
    """Jobs that are too large ({count} of them) block no other, and wait for a higher limit."""
    with harness.Bus(settings=SMALL_WINDOW) as bus:
        set_clock = start_with_clock(bus)
        create(bus)
        large = [job(i, HOUR_MS, b"x" * 600) for i in range(count)]
        small, packed = job("small", HOUR_MS + 1), job("packed", HOUR_MS + 2, bytes(5000))
        send(bus, *large, small)
        send(bus, packed, codec=batches.GZIP)
        bus.busctl("topic", "alter", QUEUE, "-c", "max.message.bytes=500")

        set_clock(2)
        assert [record[1:] for record in wait_moved(bus, 2)] == [small[1:], packed[1:]]
        bus.wait_problem("scheduled_jobs", text="mail: a job is larger than")

        bus.busctl("topic", "alter", QUEUE, "-c", "max.message.bytes=100000")
        assert sorted(keys(wait_moved(bus, count + 2)[2:])) == sorted(keys(large))
        bus.wait_problem("scheduled_jobs", present=False)


def test_full_disk():
    """On a full disk, jobs that exceed their part of the reserve stay until there is space."""
    with harness.Bus(settings={"data.max.bytes": "32m"}) as bus:
        set_clock = start_with_clock(bus)
        create(bus)
        jobs = [job(i, HOUR_MS, bytes(900_000)) for i in range(3)]
        for record in jobs:
            send(bus, record, codec=batches.GZIP)

        # Smaller records take what the large ones have left.
        bus.busctl("topic", "create", "ballast")
        for size in (500_000, 20_000):
            lines = ("x" * size + "\n") * (40_000_000 // size)
            options = "-X", "delivery.timeout.ms=500", "-X", "max.block.ms=500"
            assert bus.busctl("produce", "ballast", *options, stdin=lines, check=False).returncode

        set_clock(2)
        bus.wait_problem("scheduled_jobs", text="space")
        assert scheduled(bus)[0] > 0

        bus.busctl("topic", "delete", "ballast", "--yes")
        bus.wait_problem("scheduled_jobs", present=False)
        wait_scheduled(bus, 0)
        assert sorted(keys(read(bus))) == keys(jobs)


def test_closed_log():
    """An idle mover does not keep its log open, and still gets new and due jobs."""
    with harness.Bus(settings={"max.open.partitions": 4, "offsets.topic.num.partitions": 1}) as bus:
        bus.start()
        create(bus)
        bus.busctl("topic", "create", "other", "-p", 8)

        def evict():
            with connection.Client(bus.socket) as client:
                for partition in range(8):
                    batch = batches.build([job("other")])
                    row = fixture.produce(client, "other", batch, partition=partition, acks=-1)
                    assert row["ErrorCode"] == 0, row

        jobs = [job("first", 1500)]
        send(bus, jobs[0])
        evict()
        wait_moved(bus, 1)
        wait_scheduled(bus, 0)
        evict()
        jobs.append(job("second"))
        send(bus, jobs[1])
        assert keys(wait_moved(bus, 2)) == keys(jobs)


def wakeups(process):
    """Returns how often the threads that work for movers have gone to sleep."""
    total = 0
    for path in pathlib.Path(f"/proc/{process.pid}/task").glob("*/status"):
        fields = dict(line.split(":", 1) for line in path.read_text().splitlines())
        if fields["Name"].strip() in ("busd", "busd-validator"):
            total += int(fields["voluntary_ctxt_switches"])
    return total


def expect_quiet(process):
    """Waits for two seconds with few wake-ups. Load on the machine can only lower the rate."""
    start_s, before = time.monotonic(), wakeups(process)

    def is_quiet():
        nonlocal start_s, before
        seconds, count = time.monotonic() - start_s, wakeups(process) - before
        if seconds < 2:
            return False
        start_s, before = start_s + seconds, before + count
        return count / seconds < IDLE_WAKEUPS_MAX

    harness.until(is_quiet, "busd to be idle")


def test_no_wakeups(bus):
    """Scheduling adds no wake-ups to a queue that does not use it, nor does an idle mover."""
    bus.start()
    queues = [f"queue{i}" for i in range(IDLE_QUEUES)]
    for queue in queues:
        bus.busctl("queue", "create", queue, "-p", 1)
    expect_quiet(bus.busd)

    for queue, delay in zip(queues, itertools.cycle(["0", "1h"])):
        bus.busctl("produce", "--delay", delay, queue, stdin="job\n")
    counts = [0] * (IDLE_QUEUES // 2) + [1] * (IDLE_QUEUES // 2)
    harness.until(
        lambda: sorted(row["scheduled"] for row in bus.json("queue", "list")) == counts, "the moves"
    )
    expect_quiet(bus.busd)


def test_compaction(bus):
    """Jobs are found after a compaction has rewritten their log."""
    bus.start()
    create(bus)
    cancelled, kept = job("cancelled", HOUR_MS), job("kept", HOUR_MS, b"x" * 600)
    send(bus, cancelled, kept)
    send(bus, tombstone(cancelled))
    bus.busctl("topic", "compact", LATER)
    harness.until(lambda: len(read(bus, LATER)) == 2, "the compaction")
    assert scheduled(bus) == (1, False)

    bus.stop()
    start_with_clock(bus)(2)
    wait_scheduled(bus, 0)
    assert [record[1:] for record in read(bus)] == [kept[1:]]


def slow_environment(bus):
    """Returns an environment for busd, with which slow_move() can delay a flush. The delay is more
    than a handover waits for producers."""
    fault = f"before:fdatasync@/{QUEUE}-0/:1+:delay:700"
    return bus.environment(fault=fault, when=bus.directory / "slow")


@contextlib.contextmanager
def slow_move(brokers):
    """Runs its body while the copy of a job waits for a flush, and checks that there is no second
    copy."""
    target, record = brokers.leader(QUEUE), job("slow")
    slow, faults = target.directory / "slow", target.directory / "faults"
    before = keys(read(target))
    faults.write_text("")
    slow.touch()
    harness.until(lambda: try_send(brokers.leader(LATER), [record]) == 0, "the leader")
    harness.until(faults.read_text, "the flush of the copy")
    slow.unlink()
    yield

    wait_scheduled(target, 0)
    assert keys(wait_moved(brokers.leader(QUEUE), len(before) + 1)) == [*before, record[1]]


@pytest.fixture(scope="module")
def three_brokers():
    settings = {
        "offsets.topic.num.partitions": 1,
        "cluster.auto.rebalance": "false",
        "leader.imbalance.check.interval.ms": 0,
    }
    with cluster.Cluster(0, settings=settings) as brokers:
        for node in range(3):
            broker = brokers.prepare()
            if node > 0:
                broker.token = broker.directory / "token"
                broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
            broker.start(env=slow_environment(broker))
        brokers.wait_healthy()

        create(brokers.node(1), "-p", 1)
        brokers.node(1).busctl("produce", "--delay", 0, QUEUE, stdin="first\n")
        wait_scheduled(brokers.node(1), 0)
        yield brokers


def elect(brokers, topic, node, factor=3):
    replicas = [node, *{1, 2, 3} - {node}][:factor]
    partitions = [{"PartitionIndex": 0, "Replicas": replicas}]
    with connection.Client(brokers.node(3).socket) as client:
        client.call(
            "AlterPartitionReassignments", 0, Topics=[{"Name": topic, "Partitions": partitions}]
        )
        client.call("ElectLeaders", 2, TopicPartitions=[{"Topic": topic, "Partitions": [0]}])

    def is_known(broker):
        row = brokers.partition(topic, via=broker)
        return (row["leader"], row["replicas"], len(row["isr"])) == (node, replicas, factor)

    brokers.until(lambda: all(map(is_known, brokers)), "the new leader")


@pytest.fixture
def brokers(three_brokers):
    """A cluster in which broker 1 has the mover, and broker 2 leads the queue's topic."""
    elect(three_brokers, LATER, 1)
    elect(three_brokers, QUEUE, 2)
    return three_brokers


@contextlib.contextmanager
def stopped(brokers, broker):
    assert broker.stop() == 0
    yield
    broker.start(env=slow_environment(broker))
    brokers.wait_healthy()


@pytest.mark.parametrize("topic", [LATER, QUEUE])
def test_restart_during_move(brokers, topic):
    """An orderly restart of the leader of {topic} repeats no job."""
    leader = brokers.leader(topic)
    with slow_move(brokers), stopped(brokers, leader):
        brokers.leader(topic, other_than=leader)


@pytest.mark.parametrize("topic", [LATER, QUEUE])
def test_handover_during_move(brokers, topic):
    """A planned change of the leader of {topic}, which also follows a restart, repeats no job."""
    with slow_move(brokers):
        elect(brokers, topic, 3)


def test_no_copy_without_tombstone(brokers):
    """A leader that may not append to the later topic sends no copies."""
    mover, target, other = brokers
    before, record = read(target), job("blocked", -HOUR_MS)

    def set_min_isr(topic, count):
        brokers.leader(topic).busctl("topic", "alter", topic, "-c", f"min.insync.replicas={count}")

    with stopped(brokers, other):
        # First only the queue's topic rejects appends, and then only the later topic does.
        brokers.wait_isr(QUEUE, [mover, target])
        set_min_isr(QUEUE, 3)
        send(mover, record)
        set_min_isr(LATER, 3)
        set_min_isr(QUEUE, 2)
        mover.wait_problem("scheduled_jobs", text=f"topic {LATER} partition 0 has 2 in-sync")
        assert read(target) == before
        set_min_isr(LATER, 2)

    assert keys(wait_moved(target, len(before) + 1)) == keys([*before, record])


def test_stop_without_handover(three_brokers):
    """An orderly restart of the only replica of a later topic repeats no job."""
    elect(three_brokers, LATER, 1, factor=1)
    elect(three_brokers, QUEUE, 2, factor=1)
    leader = three_brokers.leader(LATER)
    with slow_move(three_brokers), stopped(three_brokers, leader):
        pass


class Scheduler:
    """Schedules and cancels jobs on a thread, through whichever broker leads."""

    WELL_AHEAD_MS = 500
    BACKLOG_MAX = 200

    def __init__(self, brokers, runs):
        self.brokers, self.random, self.stopped = (
            list(brokers),
            random.Random(SEED),
            threading.Event(),
        )
        self.runs, self.expected, self.cancelled = runs, set(), set()

    def missing(self):
        """Returns the ids of the acknowledged jobs that have not run yet."""
        return self.expected - {key for key, _ in self.runs()}

    def send(self, records):
        """Returns true if a broker has acknowledged the records. They may be stored either way."""
        for _ in self.brokers:
            try:
                if try_send(self.brokers[0], records) == 0:
                    return True
            except (OSError, connection.Closed):
                pass
            self.brokers.append(self.brokers.pop(0))
        return False

    def run(self):
        names = itertools.count()
        while not self.stopped.wait(0.05):
            # On a busy machine the worker is slower than this loop. Its backlog would grow with
            # each round, until it could not finish within the test's timeout.
            if len(self.missing()) > self.BACKLOG_MAX:
                continue

            kept = [job_with_id(next(names), self.random.randrange(1500)) for _ in range(2)]
            unwanted = job_with_id(next(names), 1500)
            if not self.send([*kept, unwanted]):
                continue

            self.expected.update(key.decode() for key in keys(kept))
            key = unwanted[1].decode()
            if self.send([tombstone(unwanted)]) and now_ms() + self.WELL_AHEAD_MS < due_ms(key):
                self.cancelled.add(key)


def job_with_id(name, in_ms):
    timestamp, key, _, headers = job(name, in_ms)
    return timestamp, key, key, headers


def due_ms(key):
    return int(key.split("/")[0])


class Run:
    """Brokers on disks that can lose power, and a worker."""

    def __init__(self, brokers, count):
        self.brokers, self.disks, self.boots, self.workers = brokers, {}, {}, []
        for _ in range(count):
            broker = brokers.prepare({} if count > 1 else {"cluster.listener": None})
            if broker.node > 1:
                broker.token = broker.directory / "token"
                broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
            self.disks[broker] = disk.Disk(broker)
            self.boot(broker)
        brokers.wait_healthy()
        create(brokers.node(1), "-p", 2, "-c", "share.delivery.count.limit=25")
        self.start_worker()

    def boot(self, broker):
        self.boots[broker] = harness.fake_reboot(broker.directory)
        self.disks[broker].start(preexec=self.boots[broker])

    def start_worker(self):
        host = self.brokers.node(1)
        busctl = harness.BUILD / "tools/busctl/busctl", "--socket", host.socket
        command = [*busctl, "work", QUEUE, "--", "bash", "-c", WORKER]
        self.workers.append(host.spawn(command, "worker"))

    def kill_worker(self):
        self.workers[-1].kill()
        self.start_worker()

    def kill_leader(self, topic):
        leader = self.brokers.leader(topic)
        leader.kill()
        if len(self.disks) > 1:
            self.brokers.leader(topic, other_than=leader)
        leader.start(
            env=leader.environment(shadow=self.disks[leader].shadow), preexec=self.boots[leader]
        )

    def cut_power(self):
        self.workers[-1].kill()
        for broker in self.brokers:
            broker.busd.signal(signal.SIGSTOP)
        for broker in self.brokers:
            self.disks[broker].lose_power(SEED + len(self.workers))
        for broker in self.brokers:
            self.boot(broker)
        self.brokers.wait_healthy()
        self.start_worker()

    def runs(self):
        """Returns the id and the time of each run of a job."""
        lines = [line.split() for worker in self.workers for line in worker.lines()]
        return [(key, int(time_us) // 1000) for _, key, time_us in lines]


@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="creating namespaces requires root")
@pytest.mark.parametrize("count", [1, 3])
def test_faults(count):
    """On {count} broker(s), kills and power cuts lose no job, and run none early or after its
    cancellation."""
    os.umask(0o077)  # powerloss.py does not preserve the modes of files
    with cluster.Cluster(0, settings={"offsets.topic.num.partitions": 1}) as brokers:
        run = Run(brokers, count)
        scheduler = Scheduler(brokers, run.runs)
        faults = [
            run.kill_worker,
            lambda: run.kill_leader(LATER),
            lambda: run.kill_leader(QUEUE),
            run.cut_power,
        ]

        def wait_progress():
            goal = len(scheduler.cancelled) + 5
            run.workers[-1].wait_for_lines("ran", 10)
            harness.until(lambda: len(scheduler.cancelled) >= goal, "cancellations")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            scheduling = pool.submit(scheduler.run)
            try:
                for fault in faults * ROUNDS:
                    wait_progress()
                    fault()
                    brokers.wait_healthy()
                wait_progress()
            finally:
                scheduler.stopped.set()
                scheduling.result()

        missing = scheduler.missing
        harness.until(lambda: not missing(), "all jobs", detail=lambda: str(sorted(missing())))
        wait_scheduled(brokers.node(1), 0)
        states = "waiting", "running", "delayed"
        harness.until(
            lambda: not any(map(brokers.node(1).json("queue", "list")[0].get, states)),
            "an empty queue",
        )
        assert [key for key, time_ms in run.runs() if time_ms < due_ms(key)] == []
        assert scheduler.cancelled.isdisjoint(key for key, _ in run.runs())
