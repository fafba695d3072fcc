# SPDX-License-Identifier: Apache-2.0
"""Three transformers (kafkajs, libbus, librdkafka) in a chain on three brokers give each input
exactly once, while brokers and transformers are killed and stopped. txn_checker.py has the rules.

    SHMBUS_SEED   chooses the faults and their victims (1)
    SHMBUS_KILLS  repeats the faults until that many processes have been killed (each fault once)"""

import collections
import itertools
import json
import os
import random
import signal
import subprocess
import sys

import cluster
import cluster_load
import harness
import pytest
import txn_checker
import waiting

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import jobs  # noqa: E402
from wire_client import connection, txn  # noqa: E402

SEED = int(os.environ.get("SHMBUS_SEED", 1))
KILLS = int(os.environ.get("SHMBUS_KILLS", 1))

# Each client writes the topic of its name, as a member of the group of its name. kafkajs comes
# first, because it misreads interleaved aborted transactions with any broker.
TOPICS = ("input", "kafkajs", "libbus", "confluent")
OUTPUTS = TOPICS[1:]
INSTANCES = {"kafkajs": 1, "libbus": 2, "confluent": 2}
PARTITIONS = 3
SESSION_MS, TIMEOUT_MS = 2000, 4000
BACKLOG_MAX = 300  # inputs that have not reached the last topic
PORT = 9193
SETTINGS = {
    **cluster_load.SETTINGS,
    "offsets.topic.num.partitions": 3,
    "broker.session.timeout.ms": 2000,
    "leader.imbalance.check.interval.ms": 1000,
}


def busctl(broker, *arguments, **options):
    command = [harness.BUILD / "tools/busctl/busctl", "--socket", broker.socket, *arguments]
    return broker.spawn(command, arguments[0], env=broker.environment(), **options)


class Transformer:
    """A transactional id, and the process that currently has it."""

    def __init__(self, chain, client, number):
        self.chain, self.client, self.id = chain, client, f"{client}-{number}"
        self.start()

    def start(self, timeout_ms=TIMEOUT_MS):
        chain, client, self.timeout_ms = self.chain, self.client, timeout_ms
        name, source = f"p{len(chain.processes)}", TOPICS[TOPICS.index(client) - 1]
        broker = chain.random.choice(chain.brokers.running())
        if client == "libbus":
            command = [harness.BUILD / "tests/interop/txn/transformer", name, source, client]
            command += [PARTITIONS, f"socket.path={broker.socket}", "daemon.wait.ms=600000"]
            command += [f"transactional.id={self.id}", f"transaction.timeout.ms={timeout_ms}"]
            command += [f"group.id={client}", f"session.timeout.ms={SESSION_MS}"]
            command += ["isolation.level=read_committed", "enable.auto.commit=false"]
            self.process = broker.spawn([*command, "auto.offset.reset=earliest"], client)
        else:
            work = {"input": source, "output": client, "group": client, "partitions": PARTITIONS}
            work.update(id=self.id, name=name, session_ms=SESSION_MS, timeout_ms=timeout_ms)
            self.process = jobs.start(broker, client, "transform", servers=chain.servers, **work)
        chain.processes.append(self.process)

    def wait_commit(self):
        self.chain.until(lambda: '"committed"' in self.process.out(), f"a commit of {self.id}")

    def pause(self):
        """Stops a process that has initialized its id, and returns it."""
        while True:
            self.wait_commit()
            process = self.process
            process.signal(signal.SIGSTOP)
            harness.until(lambda: not process.alive() or process.state() == "T", "the stop")
            if process.alive():
                return process


class Chain:
    """The source, the transformers, and a read_committed reader of all outputs on each broker."""

    def __init__(self, brokers):
        self.brokers, self.random = brokers, random.Random(SEED)
        self.servers = ",".join(f"{broker.address}:{PORT}" for broker in brokers)
        self.history = txn_checker.History()
        self.counts = collections.Counter()
        self.processes = []  # of all transformers that ever ran
        self.fenced_at = {}  # process → the number of its lines when it was fenced
        first = brokers.node(1)
        for topic in TOPICS:
            first.busctl("topic", "create", topic, "-p", PARTITIONS, "-r", 3)
        options = ("-k", ":", "-X", "enable.idempotence=true", "-X", "delivery.timeout.ms=600000")
        self.source = busctl(first, "produce", *options, "input", stdin=subprocess.PIPE)
        options = ("-o", "beginning", "-X", "isolation.level=read_committed")
        options += ("-f", "%t %p %o %s\\n")
        self.readers = {b: busctl(b, "consume", *options, *OUTPUTS) for b in brokers}
        self.transformers = [Transformer(self, c, n) for c in OUTPUTS for n in range(INSTANCES[c])]

    def choose(self, *clients):
        return self.random.choice([one for one in self.transformers if one.client in clients])

    def delivered(self):
        return max(reader.count(OUTPUTS[-1]) for reader in self.readers.values())

    def feed(self):
        inputs, pipe = self.history.inputs, self.source.popen.stdin
        if not pipe.closed and len(inputs) < self.delivered() + BACKLOG_MAX:
            values = [str(len(inputs) + n) for n in range(4)]
            pipe.write("".join(f"{value}:{value}\n" for value in values).encode())
            pipe.flush()
            inputs += values

    def sample_bounds(self):
        topic, index = random.choice(OUTPUTS), random.randrange(PARTITIONS)
        with connection.Client(random.choice(self.brokers.running()).socket) as client:
            row = txn.fetch(client, topic, partition=index, PartitionMaxBytes=1)
        if row["ErrorCode"] == 0:
            self.history.bounds[topic, index].add((row["LastStableOffset"], row["HighWatermark"]))

    def until(self, predicate, what):
        """Keeps the chain running while it waits. A time-out of a transaction ends a Kafka client,
        which is then restarted. No fault may end a libbus client."""

        def step():
            for one in self.transformers:
                if not one.process.alive():
                    assert one.client != "libbus", one.process.tail()
                    self.counts[f"exits of {one.client}"] += 1
                    one.start(min(2 * one.timeout_ms, 4 * TIMEOUT_MS))  # the machine may be slow
            for reader in self.readers.values():
                assert reader.alive(), reader.tail()
            self.feed()
            self.sample_bounds()
            return predicate()

        return waiting.wait_until(step, 2 * harness.TIMEOUT_S, what, interval=0.1)

    def wait_output(self):
        """Waits until new inputs have passed through the chain."""
        target = {str(len(self.history.inputs) + n) for n in range(12)}
        with open(self.readers[self.brokers.node(1)].out_path) as out:
            out.seek(0, os.SEEK_END)
            partial = ""

            def has_arrived():
                nonlocal partial
                *lines, partial = (partial + out.read()).split("\n")
                last = [line.split()[-1] for line in lines if line.startswith(OUTPUTS[-1])]
                target.difference_update(value.split("/")[0] for value in last)
                return not target

            self.until(has_arrived, "new inputs to reach the last topic")

    def wait_fail_over(self, victim):
        def has_no_role():
            response = cluster_load.call(self.brokers.observer(), "Metadata", 1, Topics=None)
            leaders = {row["LeaderId"] for t in response["Topics"] for row in t["Partitions"]}
            return victim.node not in leaders

        self.until(has_no_role, f"the successors of {victim}")


# ---- faults -------------------------------------------------------------------------------------


def kill_transformer(chain, *clients):
    victim = chain.choose(*clients)
    victim.process.kill()
    chain.counts["transformer kills"] += 1
    victim.start()


def kill_broker(chain):
    victim = chain.random.choice(chain.brokers.running())
    victim.kill()
    chain.counts["broker kills"] += 1
    if chain.random.random() < 0.5:
        kill_transformer(chain, *OUTPUTS)
    if chain.random.random() < 0.7:
        chain.wait_fail_over(victim)
    victim.start()


def pause_broker(chain):
    """The victim continues with requests of transformers that have been replaced."""
    victim = chain.random.choice(chain.brokers.running())
    with victim.paused():
        for client in OUTPUTS:
            kill_transformer(chain, client)
        chain.wait_fail_over(victim)


def pause_transformer(chain):
    """The other member takes over, and the victim continues with records that it has lost."""
    process = chain.choose("libbus", "confluent").pause()
    chain.wait_output()
    process.signal(signal.SIGCONT)


def fence_transformer(chain):
    """The victim continues after a successor has taken its transactional id."""
    victim = chain.choose(*OUTPUTS)
    old = victim.pause()
    victim.start()
    victim.wait_commit()
    chain.fenced_at[old] = len(events(old))
    old.signal(signal.SIGCONT)
    chain.until(lambda: not old.alive(), f"the fenced {victim.id} to exit")
    assert victim.client != "libbus" or "PRODUCER_FENCED" in old.err(), old.tail()


FAULTS = (kill_broker, pause_broker, pause_transformer, fence_transformer)
FAULTS += (kill_broker,) * (4 if KILLS > 1 else 0)


# ---- the checks ---------------------------------------------------------------------------------


def events(process):
    return [json.loads(line) for line in process.lines() if line.startswith('{"event"')]


def drain(chain):
    chain.source.popen.stdin.close()
    assert chain.source.wait() == 0, chain.source.tail()
    count = len(chain.history.inputs)
    for reader, topic in itertools.product(chain.readers.values(), OUTPUTS):
        chain.until(lambda: reader.count(topic) >= count, f"{count} records in {topic}")
    for process in chain.processes:
        process.kill()


def read_log(brokers, partition):
    with connection.Client(brokers.leader(*partition).socket) as client:
        return txn.read_log(client, *partition)


def read_offsets(brokers, group, topic):
    """Returns the stable offsets of a group by partition, or None."""
    request = {"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": range(PARTITIONS)}]}
    for broker in brokers:
        response = cluster_load.call(broker, "OffsetFetch", 7, RequireStable=True, **request)
        if not any(txn.errors(response)):
            rows = response["Topics"][0]["Partitions"]
            return {(topic, row["PartitionIndex"]): row["CommittedOffset"] for row in rows}
    return None


def check_history(chain):
    brokers, history = chain.brokers, chain.history
    for process in chain.processes:
        printed = events(process)
        printed.insert(chain.fenced_at.get(process, len(printed)), txn_checker.FENCED)
        history.add_transformer(printed)
    for key in itertools.product(OUTPUTS, range(PARTITIONS)):
        history.logs[key] = brokers.until(lambda: read_log(brokers, key), f"the LSO of {key}")
        history.reads.update({(broker, key): [] for broker in brokers})
    for topic, group in zip(OUTPUTS, OUTPUTS[1:]):
        history.offsets |= brokers.until(lambda: read_offsets(brokers, group, topic), "offsets")
    for broker, reader in chain.readers.items():
        for topic, index, offset, value in map(str.split, reader.lines()):
            history.reads[broker, (topic, int(index))].append((int(offset), value))
    violations = txn_checker.check(history)
    assert not violations, "\n".join(violations[:20])
    chain.counts.update(history.last_events.values(), inputs=len(history.inputs))
    print(f"# {dict(chain.counts)}")


def run_chain(chain):
    chain.wait_output()
    while chain.counts["broker kills"] + chain.counts["transformer kills"] < KILLS:
        for fault in chain.random.sample(FAULTS, len(FAULTS)):
            print(f"# {fault.__name__} after {len(chain.history.inputs)} inputs", flush=True)
            fault(chain)
            chain.wait_output()
            chain.until(chain.brokers.is_healthy, "a healthy cluster")
    drain(chain)
    check_history(chain)
    for broker in chain.brokers:
        assert broker.stop() == 0, broker.busd.tail()
        broker.busctl("log", "verify", broker.data)


@pytest.mark.slow
def test_exactly_once():
    """Each input is in each output exactly once."""
    jobs.require("kafkajs")
    jobs.require("confluent")
    with cluster.Cluster(0, settings=SETTINGS) as brokers:
        for node in (1, 2, 3):
            brokers.add({"listeners": f"{brokers.address(node)}:{PORT}"}, wait=node == 3)
        chain = Chain(brokers)
        try:
            run_chain(chain)
        except Exception:
            for one in chain.transformers:
                tail = one.process.out()[-200:] + one.process.err()[-1500:]
                print(f"# --- {one.id}:\n{tail}".replace("\n", "\n# "))
            raise
