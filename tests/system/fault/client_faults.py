# SPDX-License-Identifier: Apache-2.0
"""Clients are killed, stopped and continued at random, and busd keeps running.

The other clients continue during each fault. Afterwards the history must be valid and live: every
producer is acknowledged and every consumer reaches the end. SHMBUS_SEED selects other faults."""

import contextlib
import itertools
import os
import random
import signal
import subprocess

import harness
import history
import pytest

SEEDS = [int(seed) for seed in os.environ.get("SHMBUS_SEED", "1 2").split()]
ROUNDS = 12 if "SHMBUS_SEED" in os.environ else 3  # each round injects every kind of fault
PARTITIONS = 2
PAUSE = "worker.pause_us=3000"

PRODUCERS = (
    ("produce", "acks=all"),
    ("produce", "acks=all", "worker.size=40000"),
    ("produce", "acks=all", "direct=never"),
    ("produce", "acks=1"),
    ("stream", "acks=all"),
)
CONSUMERS = (("consume",), ("consume", "isolation.level=read_durable"))


class Run:
    """One client of each kind, and the faults that can be injected into them."""

    def __init__(self, bus, seed):
        self.bus = bus
        self.rng = random.Random(seed)
        self.ids = itertools.count(1)
        self.producers, self.consumers = [], []  # including those that were killed
        self.running = {kind: self.start(kind) for kind in PRODUCERS + CONSUMERS}
        self.expect_progress()

    def start(self, kind, env=None):
        worker = self.bus.worker(kind[0], "t", next(self.ids), 0, PAUSE, *kind[1:], env=env)
        (self.consumers if kind in CONSUMERS else self.producers).append(worker)
        return worker

    def expect_progress(self, stopped=None):
        """Waits until each producer has been acknowledged a few more times."""
        producers = [self.running[kind] for kind in PRODUCERS if self.running[kind] is not stopped]
        goals = [worker.count("ack") + self.rng.randrange(2, 8) for worker in producers]
        for worker, goal in zip(producers, goals):
            worker.until(lambda w, goal=goal: w.count("ack") >= goal, "progress during a fault")

    def kill(self):
        kind = self.rng.choice(list(self.running))
        self.running[kind].kill()
        self.running[kind] = self.start(kind)

    def stop_and_continue(self):
        victim = self.rng.choice(list(self.running.values()))
        victim.signal(signal.SIGSTOP)
        victim.wait_stopped()
        self.expect_progress(stopped=victim)
        victim.signal(signal.SIGCONT)

    def evictions(self):
        return self.bus.busd.err().count("t-0: evicted")

    def stop_with_append_lock(self):
        before = self.evictions()
        loan = self.bus.worker("loan", "t", 0, 1, stdin=subprocess.PIPE)
        loan.wait_for_line("^lent$")
        loan.signal(signal.SIGSTOP)
        harness.until(lambda: self.evictions() > before, "an eviction")
        self.expect_progress()
        loan.kill()

    def stop_with_flush_lock(self):
        rule = f"{self.rng.choice(('before', 'after'))}:fdatasync:{self.rng.randrange(1, 4)}:stop"
        victim = self.start(PRODUCERS[0], self.bus.environment(fault=rule))
        victim.wait_stopped()
        self.expect_progress()
        if self.rng.randrange(2):
            victim.signal(signal.SIGCONT)
            victim.wait_for_lines("ack", 2)
        victim.kill()

    def inject_faults(self):
        faults = ROUNDS * [
            self.kill,
            self.stop_and_continue,
            self.stop_and_continue,
            self.stop_with_append_lock,
            self.stop_with_flush_lock,
        ]
        self.rng.shuffle(faults)
        for fault in faults:
            fault()
            self.expect_progress()

    def finish(self):
        """Gives the clients time to recover. The checker then reports any that did not."""
        history.mark_healed(self.running.values())
        for worker in (self.running[kind] for kind in PRODUCERS):
            with contextlib.suppress(TimeoutError):
                worker.wait_for_lines("send", 2)
            assert worker.stop() == 0, worker.tail()
        late = self.bus.read_all("t")
        total = sum(line.startswith("read") for line in late)
        for worker in (self.running[kind] for kind in CONSUMERS):
            with contextlib.suppress(TimeoutError):
                worker.until(lambda w: w.count("read") >= total, "the end of the log")
            assert worker.stop() == 0, worker.tail()
        history.expect_valid(self.producers, late, self.consumers, min_acked=100)


@pytest.mark.parametrize("seed", SEEDS)
def test_client_faults(seed):
    """Faults in clients only, seed {seed}."""
    # Only this level logs every eviction.
    settings = {**harness.SMALL_SEGMENTS, "append.lock.timeout.ms": 20, "log.level": "debug"}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        run = Run(bus, seed)
        run.inject_faults()
        run.finish()
        assert bus.stop() == 0, bus.busd.tail()
