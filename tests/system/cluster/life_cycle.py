# SPDX-License-Identifier: Apache-2.0
"""The life of a cluster, under the history checker: one broker grows to five, survives a lost disk,
corrupt segments and a rolling restart, and shrinks to one again.

Every host has libbus clients for as long as it is a member, also while its disk is replaced. The
first one also has librdkafka's. cluster_load.py has the clients and the checks.

    SHMBUS_SEED     chooses the victims and the corruption (1)"""

import collections
import os
import random
import time

import cluster
import cluster_load
import harness
import pytest
from cluster_load import OFFSETS, TOPIC, call

SEED = int(os.environ.get("SHMBUS_SEED", 1))
PARTITIONS = 7
SETTINGS = {
    **cluster_load.SETTINGS,
    "listeners": None,
    "leader.imbalance.check.interval.ms": 300,
    "log.scrub.interval.ms": 0,
}


class LifeCycle:
    def __init__(self, brokers):
        self.brokers, self.first = brokers, brokers.node(1)
        self.random = random.Random(SEED)
        self.load = cluster_load.Load(brokers, partitions=PARTITIONS)

    def is_even(self):
        """Returns true if nothing moves, and replica and leader counts differ by at most one."""
        if call(self.first, "ListPartitionReassignments", 0, Topics=None)["Topics"]:
            return False
        rows = self.load.view(self.first).values()
        replicas = collections.Counter(node for row in rows for node in row["ReplicaNodes"])
        leaders = collections.Counter(row["LeaderId"] for row in rows)
        counts = [[counter[b.node] for b in self.brokers] for counter in (replicas, leaders)]
        return all(max(count) - min(count) <= 1 for count in counts)

    def wait_even(self):
        self.load.until(self.is_even, "an even load")

    def join(self):
        self.load.start_clients(self.brokers.add())

    def start(self):
        self.load.start_clients(self.first)
        for kind in cluster_load.LIBRDKAFKA_KINDS if cluster_load.has_librdkafka() else ():
            self.load.start_librdkafka(self.first, kind)
        self.load.wait_recovered()

    def grow_to_three(self):
        self.join()
        self.join()
        self.load.until(
            lambda: len(self.load.view(self.first)[OFFSETS, 0]["IsrNodes"]) == 3,
            "the controller's own moves",
        )
        self.first.busctl("cluster", "rebalance", "--all")
        self.wait_even()
        self.load.wait_acks()
        self.first.busctl("topic", "alter", TOPIC, "-r", 3)
        self.load.wait_recovered()
        self.wait_even()

    def grow_to_five(self):
        """The controller gives the fourth broker its part, and the operator the fifth."""
        self.join()
        self.wait_even()
        self.first.busctl("config", "set", "cluster.auto.rebalance=false")
        self.join()
        self.load.wait_recovered()
        assert not self.is_even()
        self.brokers.node(5).busctl("cluster", "rebalance")
        self.load.wait_recovered()
        self.wait_even()

    def lose_disk(self):
        """The victim is a voter, so its replacement must also get a vote again."""
        victim = self.brokers.node(self.random.choice((2, 3)))
        self.load.down.add(victim)
        victim.kill()
        self.load.wait_acks(on=self.brokers.others(victim))
        self.brokers.replace(victim)
        self.load.down.remove(victim)
        self.load.wait_recovered()
        self.wait_even()

    def flip_bit(self, broker, partition, end):
        """Corrupts a batch below `end`. Returns a function that tells whether it is repaired."""
        batches = cluster_load.stored_batches(broker, TOPIC, partition)
        raw = self.random.choice([raw for offset, raw in batches if offset < end])
        paths = cluster_load.segments(broker, TOPIC, partition)
        path = next(path for path in paths if raw in path.read_bytes())
        start, at = path.read_bytes().index(raw), self.random.randrange(len(raw))
        print(f"# {broker}: byte {at} of the batch at {start} in {path.parent.name}/{path.name}")
        with open(path, "r+b") as file:
            os.pwrite(file.fileno(), bytes([raw[at] ^ 1 << self.random.randrange(8)]), start + at)
        return lambda: path.read_bytes()[start : start + len(raw)] == raw

    def consumed_ends(self):
        """Returns offsets that all running consumers have passed for good. They do not verify the
        batches that were appended after they started; see CAVEATS in busd(8)."""

        def committed():
            ends = collections.Counter()
            for client in self.load.select("group"):
                ends |= client.commits
            return len(ends) == PARTITIONS and ends

        ends = self.load.until(committed, "a commit for each partition")
        self.load.wait_acks()
        self.load.wait_reads()
        return ends

    def corrupt_replicas(self, victims, ends):
        """Corrupts one replica of each partition that the victims have, below `ends`."""
        checks = []
        for (topic, partition), row in self.load.view(self.first).items():
            holders = [broker for broker in victims if broker.node in row["ReplicaNodes"]]
            if topic == TOPIC and holders:
                victim = self.random.choice(holders)
                checks.append(self.flip_bit(victim, partition, ends[partition]))
        return checks

    def flip_bits(self):
        """New consumers on those hosts read everything. The scrub finds what they did not."""
        victims, ends = self.random.sample(self.brokers.brokers, 2), self.consumed_ends()
        checks = self.corrupt_replicas(victims, ends)
        readers = [self.load.start_libbus(b, "consume", "auto.offset.reset=none") for b in victims]
        self.load.wait_reads()
        self.load.stop_clients(readers)
        self.first.busctl("config", "set", "log.scrub.interval.ms=200")
        self.load.until(lambda: all(check() for check in checks), "the repairs")
        checks = self.corrupt_replicas(victims, ends)
        self.load.until(lambda: all(check() for check in checks), "the repairs by the scrub")
        self.first.busctl("config", "unset", "log.scrub.interval.ms")
        self.load.wait_recovered()

    def restart_each(self):
        for broker in self.random.sample(self.brokers.brokers, len(self.brokers)):
            self.load.down.add(broker)
            assert broker.stop() == 0, broker.busd.tail()
            broker.start()
            self.load.down.remove(broker)
            self.load.wait_healthy()
            self.load.wait_acks()
        self.load.wait_recovered()
        self.wait_even()

    def shrink_to_one(self):
        for broker in self.random.sample(self.brokers.others(self.first), 4):
            options = ["--reduce-replicas"] if len(self.brokers) <= 3 else []
            self.first.busctl("cluster", "drain", *options, broker.node)
            self.load.wait_acks(on=[broker])
            self.load.stop_clients(self.load.select(on=[broker]))
            self.brokers.remove(broker, via=self.first)
            self.load.wait_recovered()
            self.wait_even()

    def check(self):
        print(f"# checked {self.load.finish()} records", flush=True)
        assert self.first.stop() == 0, self.first.busd.tail()
        self.first.busctl("log", "verify", self.first.data)


@pytest.mark.slow
def test_life_cycle():
    """One broker grows to five, is repaired and restarted, and shrinks."""
    with cluster.Cluster(1, hosts=True, settings=SETTINGS) as brokers:
        life = LifeCycle(brokers)
        for step in (
            life.start,
            life.grow_to_three,
            life.grow_to_five,
            life.lose_disk,
            life.flip_bits,
            life.restart_each,
            life.shrink_to_one,
            life.check,
        ):
            started = time.monotonic()
            step()
            print(f"# {step.__name__}: {time.monotonic() - started:.1f} s", flush=True)

    # All that could run has passed. The skip reports that this was not everything.
    if not cluster_load.has_librdkafka():
        pytest.skip(harness.not_installed("python3-confluent-kafka"))
