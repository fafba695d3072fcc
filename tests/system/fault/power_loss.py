# SPDX-License-Identifier: Apache-2.0
"""A power loss discards unflushed pages, file sizes and directory entries.

busd and all workers run under the shim, which keeps a shadow copy of the flushed data. A power
loss keeps the shadow and a seed-dependent part of the rest, in whole and torn pages. busd then
starts on the result without shared memory, as after a reboot. Records acknowledged with acks=all
or seen by a read_durable consumer must survive. Each partition must be a prefix of its former
content, and must accept new records. One data directory goes through all power losses of a seed."""

import os
import random
import shutil
import signal

import checker
import harness

import powerloss
import pytest

# 0 modulo 4 loses all unflushed data, 1 loses nothing, the others lose a part; see powerloss.py.
SEEDS = [int(seed) for seed in os.environ.get("SHMBUS_SEED", "").split()]
SEEDS = SEEDS or range(3, 3 + int(os.environ.get("SHMBUS_ROUNDS", 3)))
PARTITIONS = 3
# One topic whose producers wait for flushes, and one that is never flushed. The value is the number
# of the topic's first partition in the history.
TOPICS = {"t": 0, "lazy": PARTITIONS}
SETTINGS = {**harness.SMALL_SEGMENTS, "flush.interval.ms": 3600000}
ACKS = 150


class Scenario:
    """A data directory across several power losses, and the records that it must retain."""

    def __init__(self, bus, seed):
        self.bus = bus
        self.seed = seed
        self.random = random.Random(seed)
        self.disk = bus.directory / "disk"
        self.disk.mkdir()
        bus.data = self.disk / "data"  # created by busd: its entry must survive too
        self.losses = 0
        self.producer_id = 0
        self.sent = {}  # (id, seq), across all power losses
        self.durable_acks = {}  # (id, seq) → (partition, offset), acknowledged with acks=all
        self.weak_acks = {}  # like durable_acks, but with acks=1, since the last power loss
        self.durable = []  # (partition, offset, id, seq) seen by a read_durable consumer
        self.uncommitted = []  # likewise for read_uncommitted, since the last power loss
        self.workers = []
        self.readers = []

    def produce(self, topic, count, *settings):
        self.producer_id += 1
        worker = self.bus.worker("produce", topic, self.producer_id, count, *settings, env=self.env)
        worker.topic, worker.strong = topic, "acks=1" not in settings
        return worker

    def consume(self, topic, *settings):
        worker = self.bus.worker("consume", topic, 0, 0, *settings, env=self.env)
        worker.topic, worker.durable = topic, "isolation.level=read_durable" in settings
        return worker

    # ---- before the power loss

    def begin(self):
        """Starts busd. Everything already on the disk counts as flushed."""
        bus = self.bus
        self.shadow = bus.directory / f"shadow-{self.losses}"
        powerloss.begin(str(self.disk), str(self.shadow))
        self.env = bus.environment(shadow=self.shadow)
        bus.start(env=self.env)

    def load(self):
        """Starts producers with different durability settings, and consumers."""
        self.workers = []
        for topic, *settings in (
            ("t", "acks=all", "worker.size=3000"),
            ("t", "acks=all", "linger.ms=1", "compression.type=zstd", "worker.size=20000"),
            ("t", "acks=all", "direct=never", "worker.size=5000"),
            ("t", "acks=1", "worker.size=9000", "worker.pause_us=500"),
            ("lazy", "acks=1", "worker.size=20000", "worker.pause_us=500"),
            ("lazy", "acks=1", "direct=never", "worker.size=2000", "worker.pause_us=500"),
        ):
            self.workers.append(self.produce(topic, 0, *settings))
        self.readers = [
            self.consume(topic, f"isolation.level={level}")
            for topic, level in (
                ("t", "read_durable"),
                ("lazy", "read_durable"),
                ("t", "read_uncommitted"),
                ("lazy", "read_uncommitted"),
            )
        ]
        for worker in self.workers:
            worker.wait_for_lines("ack", 1)
        # The power loss happens after one producer has sent a random number of records.
        self.random.choice(self.workers).wait_for_lines(
            "ack", self.random.randrange(ACKS, 2 * ACKS)
        )

    def without_busd(self):
        """Kills busd and lets the direct producers continue for a while."""
        self.bus.kill()
        direct = self.random.choice((self.workers[0], self.workers[1]))
        acks = direct.count("ack")
        more = self.random.randrange(1, 40)
        # They may use up the preallocated space first, and then block until busd is back.
        direct.until(lambda p: p.count("ack") >= acks + more or asleep(p), "more acknowledgements")

    # ---- the power loss

    def cut(self):
        """Stops all processes at once, computes what the disk retains, then kills them."""
        processes = [p for p in self.workers + self.readers + [self.bus.busd] if p.alive()]
        for process in processes:
            process.signal(signal.SIGSTOP)
        for process in processes:
            process.wait_stopped()
        self.record_history()
        after = self.bus.directory / f"disk-{self.losses}"
        self.losses += 1
        lost = powerloss.cut(str(self.disk), str(self.shadow), str(after), self.seed)
        for process in processes:
            process.kill()
        self.bus.remove_shared_memory()
        shutil.rmtree(self.disk)
        shutil.rmtree(self.shadow)
        after.rename(self.disk)
        return lost

    def record_history(self):
        """Records what the workers have reported so far."""
        self.weak_acks = {}
        for worker in self.workers:
            history = checker.History()
            history.add_producer(renumber_partitions(worker.lines(), worker.topic))
            failed = [line for line in worker.lines() if line.startswith(("fail", "error"))]
            assert not failed, failed[:5]
            self.sent.update(history.sent)
            (self.durable_acks if worker.strong else self.weak_acks).update(history.acked)
        for reader in self.readers:
            seen = checker.History()
            seen.add_consumer(reader.name, renumber_partitions(reader.lines(), reader.topic))
            assert not seen.violations, seen.violations
            if reader.durable:
                self.durable += seen.reads[reader.name]
            else:
                self.uncommitted += seen.reads[reader.name]

    # ---- after the power loss

    def check(self):
        """Asserts that each partition is a prefix of its former content, with all durable
        records."""
        late = [
            line
            for topic in TOPICS
            for line in renumber_partitions(self.bus.read_all(topic), topic)
        ]
        history = checker.History()
        history.sent = self.sent
        history.acked = self.durable_acks
        history.add_consumer("late", late)
        violations = checker.check(history, complete=["late"])
        violations += [line for line in late if line.startswith("error")]
        surviving = {(p, offset): (number, seq) for p, offset, number, seq in history.reads["late"]}
        for name, reads, needed in (
            ("durable", self.durable, True),
            ("uncommitted", self.uncommitted, False),
        ):
            for partition, offset, number, seq in reads:
                found = surviving.get((partition, offset))
                if found != (number, seq) and (needed or found):
                    violations.append(
                        f"{name} reader saw {number, seq} at {partition, offset}, not {found}"
                    )
        for value, position in self.weak_acks.items():
            if surviving.get(position, value) != value:
                violations.append(
                    f"{value} was acknowledged at {position}, which holds {surviving[position]}"
                )
        for partition in range(PARTITIONS * len(TOPICS)):
            offsets = sorted(offset for p, offset in surviving if p == partition)
            if offsets != list(range(len(offsets))):
                violations.append(
                    f"partition {partition} does not start at 0 or has gaps: {offsets[:3]}"
                )
        assert not violations, (len(violations), violations[:20])
        # Lost records are no longer expected, and the surviving ones are durable from now on.
        self.durable_acks.update({value: position for position, value in surviving.items()})
        self.durable, self.uncommitted, self.weak_acks = [], [], {}

    def verify(self):
        done = self.bus.busctl("log", "verify", self.bus.data, check=False)
        assert done.returncode == 0, done


def renumber_partitions(lines, topic):
    """Returns a worker's lines with the topic's partitions numbered as in the history."""
    column = {"ack": 3, "read": 1, "torn": 1}
    result = []
    for line in lines:
        words = line.split(" ")
        if words[0] in column:
            words[column[words[0]]] = str(int(words[column[words[0]]]) + TOPICS[topic])
        result.append(" ".join(words))
    return result


def asleep(process):
    """Returns true if a producer is asleep in the kernel with one unacknowledged record."""
    with open(f"/proc/{process.pid}/stat", encoding="ascii") as stat:
        state = stat.read().rsplit(")", 1)[1].split()[0]
    return state == "S" and process.count("send") == process.count("ack") + 1


def expect_appendable(scenario):
    """Appends new records and checks them together with the old ones."""
    writers = [scenario.produce(topic, 50, "worker.size=4000") for topic in TOPICS]
    for writer in writers:
        assert writer.wait() == 0 and writer.count("ack") == 50, writer.tail()
        history = checker.History()
        history.add_producer(renumber_partitions(writer.lines(), writer.topic))
        scenario.sent.update(history.sent)
        scenario.durable_acks.update(history.acked)
    scenario.check()


@pytest.mark.parametrize("seed", SEEDS)
def test_one_seed(seed):
    """Power loss, seed {seed}.

    Loses power under load, after busd was killed, and right after a recovery."""
    with harness.Bus(settings=SETTINGS) as bus:
        scenario = Scenario(bus, seed)
        scenario.begin()
        bus.busctl("topic", "create", *TOPICS, "-p", PARTITIONS)
        for death in ("none", "busd", "none"):
            scenario.load()
            if death == "busd":
                scenario.without_busd()
            lost = scenario.cut()
            print(f"# power loss {scenario.losses} with {death} dead: {lost}", flush=True)
            scenario.begin()
            scenario.check()
            expect_appendable(scenario)
        scenario.workers, scenario.readers = [], []
        # Recovery is durable: truncated data does not reappear.
        scenario.cut()
        scenario.begin()
        scenario.check()
        assert bus.stop() == 0, bus.busd.tail()
        scenario.verify()
        bus.remove_shared_memory()
        scenario.begin()
        scenario.check()
