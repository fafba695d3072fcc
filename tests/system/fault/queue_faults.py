# SPDX-License-Identifier: Apache-2.0
"""A queue with Kafka and libbus workers in one group, and a service whose servers share a group,
while workers are killed and stopped, and brokers fail and lose power.

After each fault, every client must make progress. At the end the queue must drain, and
queue_checker.py checks the history. A libbus client is restarted only if the fault has killed it.

    SHMBUS_SEED     chooses the faults and their victims (1)
    SHMBUS_ROUNDS   the number of faults on each number of brokers (each quick kind once)"""

import collections
import contextlib
import os
import random
import signal
import sys
import time

import cluster
import disk
import harness
import pytest
from queue_checker import Checker, Fault, Letter, Limits, Record

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture  # noqa: E402

SEED = int(os.environ.get("SHMBUS_SEED", 1))
ROUNDS_PER_CLUSTER = 40  # bounds the histories
QUEUE, SERVICE, OFFSETS, PARTITIONS, PORT = "jobs", "echo", "__consumer_offsets", 2, 19137
LIMITS = Limits(deliveries=4, unfinished=8, lock_s=1, backoff_s=0.005)
QUEUE_SETTINGS = {
    "share.delivery.count.limit": LIMITS.deliveries,
    "share.partition.max.unfinished.records": LIMITS.unfinished,
    "share.retry.backoff.ms": int(LIMITS.backoff_s * 1000),
}
SETTINGS = {
    "group.share.record.lock.duration.ms": LIMITS.lock_s * 1000,
    "leader.imbalance.check.interval.ms": 1000,
    "offsets.topic.num.partitions": 1,
}
LIBBUS = [harness.BUILD / "tests/system/lib/queue_client"]
KAFKA = [sys.executable, harness.SOURCE / "tests/system/lib/queue_wire_client.py"]
PROGRESS = {"submit": "committed", "work": "confirmed", "serve": "served", "request": "reply"}

Client = collections.namedtuple("Client", "role host process")  # a Kafka client has no host


class Run:
    """Brokers and their clients."""

    def __init__(self, brokers, generator):
        self.brokers, self.random = brokers, generator
        self.disks, self.boots = {}, {}
        self.clients, self.processes, self.faults = [], [], []

    def start(self, count):
        for _ in range(count):
            broker = self.brokers.prepare({} if count > 1 else {"cluster.listener": None})
            broker.settings["listeners"] = f"{broker.address}:{PORT}"
            if broker.node > 1:
                broker.token = broker.directory / "token"
                broker.token.write_text(self.brokers.node(1).busctl("cluster", "invite").stdout)
            self.disks[broker] = disk.Disk(broker)
            self.boot(broker)
        self.brokers.wait_healthy()
        hosts = list(self.brokers) * 3
        options = [f"-c{name}={value}" for name, value in QUEUE_SETTINGS.items()]
        hosts[0].busctl("queue", "create", QUEUE, "-p", PARTITIONS, *options)
        for topic in (SERVICE, f"{SERVICE}.replies"):  # requesters then see each other's replies
            hosts[0].busctl("topic", "create", topic, "-p", 1, "-r", 1, "--memory", "8m")
        for role, places in (
            ("submit", [None]),
            ("work", [None, None, *hosts[:3]]),
            ("serve", hosts[:2]),
            ("request", hosts[2:4] if count > 1 else hosts[:2]),
        ):
            for host in places:
                self.start_client(role, host)

    def boot(self, broker):
        self.boots[broker] = harness.fake_reboot(broker.directory)
        self.disks[broker].start(preexec=self.boots[broker])

    def restart(self, broker):
        env = broker.environment(shadow=self.disks[broker].shadow)
        broker.start(env=env, preexec=self.boots[broker])

    def start_client(self, role, host):
        servers = ",".join(broker.settings["listeners"] for broker in self.brokers)
        command = [*LIBBUS, role, host.socket] if host else [*KAFKA, role, servers]
        command.append(QUEUE if role in ("submit", "work") else SERVICE)
        name = f"{role}-on-{host.node}" if host else f"kafka-{role}"
        self.processes.append((host or self.brokers.node(1)).spawn(command, name))
        self.clients.append(Client(role, host, self.processes[-1]))

    def kill_client(self, client):
        assert client.process.alive(), client.process.tail()
        client.process.kill()
        self.clients.remove(client)

    def stop_holder(self, role, is_kafka):
        """Returns a client that has stopped while it holds a record."""
        fitting = [c for c in self.clients if c.role == role and is_kafka == (c.host is None)]
        client = self.random.choice(fitting)
        client.process.signal(signal.SIGUSR1)
        client.process.wait_stopped()
        return client

    def wait_progress(self, clients):
        # The first new line may be about an earlier event.
        targets = [client.process.count(PROGRESS[client.role]) + 2 for client in clients]
        for (role, _, process), target in zip(clients, targets):
            process.until(lambda p: p.count(PROGRESS[role]) >= target, f"'{PROGRESS[role]}' lines")

    def leader(self):
        return self.brokers.leader(QUEUE, self.random.randrange(PARTITIONS))

    def read(self, topic):
        """Yields the partition, the leader epoch and the fields of each record."""
        for partition in range(len(self.brokers.observer().partitions(topic))):
            offset, end = 0, None
            while offset != end:
                row = harness.until(lambda: self.fetch(topic, partition, offset), f"topic {topic}")
                end = row["HighWatermark"]
                for header, records in batches.read(row["Records"]):
                    yield from ((partition, header["LeaderEpoch"], record) for record in records)
                    offset = header["BaseOffset"] + header["LastDelta"] + 1

    def fetch(self, topic, partition, offset):
        with connection.Client(self.brokers.leader(topic, partition).socket) as client:
            row = fixture.fetch(client, topic, version=12, offset=offset, partition=partition)
        return row["ErrorCode"] == 0 and row

    def wait_finished(self, partition, offset):
        """Waits until the stored state has no unfinished job up to `offset`."""

        def is_finished():
            with connection.Client(self.brokers.leader(OFFSETS).socket) as client:
                topics = [{"TopicName": QUEUE, "Partitions": [partition]}]
                groups = [{"GroupId": QUEUE, "Topics": topics}]
                (row,) = client.call("DescribeShareGroupOffsets", 1, Groups=groups)["Groups"]
            return any(topic["Partitions"][0]["StartOffset"] > offset for topic in row["Topics"])

        harness.until(is_finished, f"the end of job {offset} in partition {partition}")

    def check(self):
        self.kill_client(self.clients[0])  # the submitter
        log = [Record(r[3].decode(), p, r[0], epoch) for p, epoch, r in self.read(QUEUE)]
        for partition, offset in {record.partition: record.offset for record in log}.items():
            self.wait_finished(partition, offset)
        names = [f"__dlq.errors.{name}" for name in ("partition", "offset", "delivery.count")]
        letters = [
            Letter((value or b"").decode(), *(int(dict(headers)[name]) for name in names))
            for _, _, (*_, value, headers) in self.read(f"{QUEUE}.dead")
        ]
        for client in list(self.clients):
            self.kill_client(client)
        histories = {process.name: process.lines() for process in self.processes}
        checker = Checker(histories, log, letters, self.faults, LIMITS)
        print(f"# {len(log)} jobs, {len(letters)} letters, {dict(checker.seen)}", flush=True)
        assert not checker.problems, "\n".join(checker.problems[:10])

    def describe(self):
        """Returns what the clients have done last, and the state according to each broker."""
        lines = [f"the time is {time.monotonic():f}", *map(str, self.faults[-3:])]
        for _, _, process in self.clients:
            lines.append(f"--- {process.name}: {process.state() if process.alive() else 'ended'}")
            lines += process.lines()[-4:] + process.err().splitlines()[-4:]
        commands = [(k, "describe", name) for k in ("queue", "topic") for name in (QUEUE, SERVICE)]
        for broker in self.brokers.running():
            for command in [("health",), *commands]:
                lines.append(f"--- {broker}: busctl {' '.join(command)}")
                with contextlib.suppress(Exception):  # the broker may hang
                    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", broker.socket]
                    done = broker.run(*busctl, *command, seconds=5)
                    lines += (done.stdout + done.stderr).splitlines()
        return lines


# ---- faults of clients --------------------------------------------------------------------------


def kill_workers(run):
    for role, is_kafka in (("work", True), ("work", False), ("serve", False)):
        client = run.stop_holder(role, is_kafka)
        run.kill_client(client)
        run.start_client(role, client.host)


def stop_workers(run):
    """The workers continue when others have finished their jobs, so their answers must fail."""
    stopped = [run.stop_holder("work", is_kafka).process for is_kafka in (True, False)]
    for process in stopped:
        lines = process.lines()
        run.wait_finished(*map(int, lines[-1].split()[3:5]))
        process.signal(signal.SIGCONT)
        result = process.until(lambda p: p.lines()[len(lines) :], "the result of its answer")[0]
        assert result.startswith("failed"), f"{process.name} has answered for another worker"


# ---- faults of brokers --------------------------------------------------------------------------


def fail_over(run, victim):
    victim.kill()
    if len(run.brokers) > 1:
        run.wait_progress([c for c in run.clients if c.role == "work" and c.host is not victim])
    run.restart(victim)


def kill_leader(run):
    fail_over(run, run.leader())


def kill_coordinator(run):
    fail_over(run, run.brokers.leader(OFFSETS))


def restart_leader(run):
    victim = run.leader()
    assert victim.stop() == 0, victim.busd.tail()
    run.restart(victim)


def pause_leader(run):
    """The leader continues after its replacement. The Kafka clients wait for it meanwhile."""
    victim = run.leader()
    with victim.paused():
        if len(run.brokers) > 1:
            run.brokers.wait_fenced(victim)


def cut_power(run, victims):
    clients = [client for client in run.clients if client.host in victims]
    for victim in victims:
        victim.busd.signal(signal.SIGSTOP)
    for client in clients:
        run.kill_client(client)
    for victim in victims:
        victim.kill()
        run.disks[victim].lose_power(run.random.randrange(1 << 30))
    for victim in victims:
        run.boot(victim)
    run.brokers.wait_healthy()
    for client in clients:
        run.start_client(client.role, client.host)


def power_loss_of_one(run):
    cut_power(run, [run.leader()])


def power_loss_of_all(run):
    cut_power(run, list(run.brokers))


OF_CLIENTS = [kill_workers, stop_workers]
OF_BROKERS = [kill_leader, kill_coordinator, restart_leader, power_loss_of_one, power_loss_of_all]
if "SHMBUS_ROUNDS" in os.environ:
    OF_BROKERS.append(pause_leader)  # takes as long as all others together
KINDS = OF_CLIENTS + OF_BROKERS
ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", len(KINDS)))
SERIES = [
    (first + 1, min(first + ROUNDS_PER_CLUSTER, ROUNDS))
    for first in range(0, ROUNDS, ROUNDS_PER_CLUSTER)
]


@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="creating namespaces requires root")
@pytest.mark.parametrize("first, last", SERIES)
@pytest.mark.parametrize("count", [1, 3])
def test_invariants(count, first, last):
    """The invariants hold in rounds {first} to {last} on {count} broker(s)."""
    os.umask(0o077)  # powerloss.py does not preserve the modes of files
    generator, faults = random.Random(f"{SEED} {count}"), []
    while len(faults) < last:
        faults += generator.sample(KINDS, len(KINDS))

    with cluster.Cluster(0, settings=SETTINGS) as brokers:
        run = Run(brokers, generator)
        try:
            run.start(count)
            run.wait_progress(run.clients)
            for fault in faults[first - 1 : last]:
                start = time.monotonic()
                print(f"# {start:f} {fault.__name__}", flush=True)
                fault(run)
                brokers.wait_healthy()
                run.faults.append(Fault(start, time.monotonic(), fault in OF_BROKERS))
                run.wait_progress(run.clients)
            run.check()
        except Exception:
            print("\n".join(f"# {line}" for line in run.describe()), flush=True)
            raise
