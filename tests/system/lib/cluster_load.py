# SPDX-License-Identifier: Apache-2.0
"""Runs long-lived clients on every host of a cluster, and checks what they and the brokers did.

    load = cluster_load.Load(brokers)
    for broker in brokers:
        load.start_clients(broker)
    ...  # inject a fault and heal it
    load.wait_recovered()
    load.finish()

Each host has a synchronous and a streaming libbus producer, a consumer and a group member. With
librdkafka, hosts 1 to 3 also have its producer, its consumer and its group member. A libbus client
works in place or through another broker, depending on the role of the local replica."""

import collections
import functools
import itertools
import os
import struct
import subprocess
import sys
import time

import harness
import history
import waiting

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection  # noqa: E402

TOPIC, GROUP, OFFSETS = "t", "g", "__consumer_offsets"
PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
SLOWDOWN = 4 if os.environ.get("SANITIZED") == "yes" else 1
POLL_S = 0.04
LONG_WAIT_S = 5
LIBRDKAFKA_KINDS = ("stream", "consume", "group")

# The settings of brokers. librdkafka uses the default listener, which needs a host per broker.
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "group.min.session.timeout.ms": 200,
    "group.initial.rebalance.delay.ms": 0,
}
PRODUCER = ("acks=all", "enable.idempotence=true", "delivery.timeout.ms=600000", "worker.size=1500")
MEMBER = (
    f"group.id={GROUP}",
    "auto.offset.reset=earliest",
    "enable.auto.commit=false",
    f"session.timeout.ms={2500 * SLOWDOWN}",
)


@functools.cache
def has_librdkafka():
    command = [PYTHON, "-c", "import confluent_kafka"]
    return os.path.exists(PYTHON) and not subprocess.run(command, capture_output=True).returncode


def call(broker, name, version, **values):
    with connection.Client(broker.socket) as client:
        return client.call(name, version, **values)


def segments(broker, topic, partition):
    return sorted(broker.partition_dir(topic, partition).glob("[0-9]*.log"))


def stored_batches(broker, topic, partition):
    """Returns the base offset and the bytes of each batch in a replica's segment files."""
    while True:
        paths = segments(broker, topic, partition)
        try:
            contents = [path.read_bytes() for path in paths]
            break
        except FileNotFoundError:  # the broker has deleted a segment since the listing
            continue

    # A truncated segment ends where the next one begins, whatever else it holds.
    limits = [int(path.stem) for path in paths[1:]] + [1 << 63]
    batches = []
    for raw, limit in zip(contents, limits):
        at = 0
        while at + 12 <= len(raw):
            offset, length = struct.unpack_from(">qi", raw, at)
            if length <= 0 or offset >= limit:
                break
            batches.append((offset, raw[at : at + 12 + length]))
            at += 12 + length
    return batches


class Client:
    """A worker, and a summary of its output that is cheap to keep up to date."""

    def __init__(self, broker, kind, process):
        self.broker, self.kind, self.process = broker, kind, process
        self.counts = collections.Counter()  # lines by their first word
        self.last_acked = -1  # the highest sequence number
        self.ends = collections.Counter()  # partition → offset after the highest ack or read
        self.commits = collections.Counter()  # partition → highest acknowledged commit
        self._read_to = 0

    def __repr__(self):
        return f"{self.process.name} on {self.broker}"

    def update(self):
        with open(self.process.out_path, "rb") as out:
            out.seek(self._read_to)
            text = out.read()
        text = text[: text.rfind(b"\n") + 1]
        self._read_to += len(text)

        for line in text.decode().splitlines():
            word, *rest = line.split()
            assert word not in ("fail", "error", "torn"), f"{self}: {line}"
            self.counts[word] += 1
            if word == "ack":
                self.last_acked = max(self.last_acked, int(rest[1]))
                rest = rest[2:]
            if word in ("ack", "read"):
                self.ends |= {int(rest[0]): int(rest[1]) + 1}
            elif word == "commit":
                self.commits |= {int(rest[0]): int(rest[1])}


class Load:
    """The clients of one topic, which has a replica on each broker up to three. `environment` maps
    a broker to the environment of the libbus clients on its host. Each group member needs one of
    the `partitions`."""

    def __init__(self, brokers, librdkafka=False, environment=lambda broker: None, partitions=None):
        self.brokers, self.librdkafka, self.environment = brokers, librdkafka, environment
        self.partitions = partitions or len(brokers) + 1
        self.clients = []  # all that ever ran
        self.live = []
        self.down = set()  # the brokers whose busd the test has ended
        self.on_long_wait = None  # called every LONG_WAIT_S of a wait
        self._numbers = itertools.count(1)
        self._leaders = {}  # (topic, partition, epoch) → node
        self._epochs = collections.Counter()  # (busd, topic, partition) → epoch
        self._committed = collections.Counter()  # partition → offset

        # Small segments roll during faults, and the shim copies a whole file at each flush.
        small = ("-c", "segment.ms=5000", "-c", "segment.preallocate.bytes=262144")
        shape = ("-p", self.partitions, "-r", self.factor())
        brokers.node(1).busctl("topic", "create", TOPIC, *shape, *small)

    def factor(self):
        return min(3, len(self.brokers))

    # ---- clients ----

    def start_clients(self, broker, member=True):
        for kind, *settings in (
            ("produce", *PRODUCER, f"worker.pause_us={100000 * SLOWDOWN}"),
            ("stream", *PRODUCER, f"worker.pause_us={60000 * SLOWDOWN}"),
            ("consume", "auto.offset.reset=none"),
        ):
            self.start_libbus(broker, kind, *settings)
        if member:
            self.start_member(broker)
        if self.librdkafka and broker.node <= 3:
            self.start_librdkafka(broker, LIBRDKAFKA_KINDS[broker.node - 1])

    def start_member(self, broker):
        return self.start_libbus(broker, "group", *MEMBER, "worker.commit_ms=300")

    def start_libbus(self, broker, kind, *settings):
        env = self.environment(broker)
        process = broker.worker(kind, TOPIC, next(self._numbers), 0, *settings, env=env)
        return self._add(Client(broker, kind, process))

    def start_librdkafka(self, broker, kind):
        command = [PYTHON, harness.SOURCE / "tests/system/lib/rdkafka_worker.py", kind]
        command += ["127.0.0.1:9092", TOPIC, next(self._numbers)]
        command += [*MEMBER, "heartbeat.interval.ms=100"] if kind == "group" else []
        return self._add(Client(broker, kind, broker.spawn(command, f"rdkafka-{kind}")))

    def _add(self, client):
        self.clients.append(client)
        self.live.append(client)
        return client

    def stop_clients(self, clients):
        """Ends these clients, which must exit cleanly and with a report for each record."""
        for client in clients:
            client.process.popen.terminate()

        for client in clients:
            assert client.process.wait(2 * harness.TIMEOUT_S) == 0, client.process.tail()
            client.update()
            self.live.remove(client)
            reports = client.counts["ack"] + client.counts["abandon"]
            assert reports == client.counts["send"], f"{client} lacks acknowledgements"

    def kill_clients(self, broker):
        for client in self.select(on=[broker]):
            client.process.kill()
            client.update()
            self.live.remove(client)

    def select(self, *kinds, on=None):
        """Returns the running clients of these kinds on these hosts; by default, of all."""
        return [
            client
            for client in self.live
            if (not kinds or client.kind in kinds) and (on is None or client.broker in on)
        ]

    # ---- observing ----

    def update(self):
        """Reads the clients' new lines. Fails if a process has ended by itself."""
        for broker in self.brokers.others(*self.down):
            assert broker.busd.alive(), f"{broker} exited with {broker.busd.popen.returncode}"
        for client in self.live:
            client.update()
            assert client.process.alive(), f"{client} exited:\n{client.process.tail()}"

    def until(self, predicate, what):
        """Like harness.until(), but it watches all processes, and leaves them more CPU time."""
        since = time.monotonic()

        def step():
            nonlocal since
            if self.on_long_wait and time.monotonic() > since + LONG_WAIT_S:
                self.on_long_wait()
                since = time.monotonic()
            self.update()
            return predicate()

        return waiting.wait_until(step, 2 * harness.TIMEOUT_S, what, POLL_S)

    def view(self, broker):
        """Returns a broker's Metadata rows by topic and partition. Checks that its leader epochs
        never fall, and that all brokers name the same leader for an epoch."""
        topics = [{"Name": TOPIC}, {"Name": OFFSETS}]
        response = call(broker, "Metadata", 12, Topics=topics, AllowAutoTopicCreation=False)
        rows = {
            (topic["Name"], row["PartitionIndex"]): row
            for topic in response["Topics"]
            for row in topic["Partitions"]
        }

        for key, row in rows.items():
            epoch, leader = row["LeaderEpoch"], row["LeaderId"]
            assert epoch >= self._epochs[broker.busd, *key], f"{broker}: an epoch fell: {key} {row}"
            self._epochs[broker.busd, *key] = epoch
            if leader > 0:
                known = self._leaders.setdefault((*key, epoch), leader)
                assert known == leader, f"{broker}: {known} also led in this epoch: {key} {row}"
        return rows

    def _wait_each(self, clients, is_done, what):
        for client in clients:
            try:
                self.until(lambda: is_done(client), f"{client} to {what}")
            except TimeoutError as error:
                group = client.broker.busctl("group", "describe", GROUP, check=False)
                raise TimeoutError(f"{error}\n{client.process.tail()}{group.stdout}") from None

    def wait_acks(self, on=None):
        """Waits until the producers are acknowledged for records that they send from now on."""
        self.update()
        sent = {client: client.counts["send"] for client in self.select("produce", "stream", on=on)}
        self._wait_each(sent, lambda c: c.last_acked >= sent[c], "be acknowledged")

    def acked_ends(self):
        ends = collections.Counter()
        for client in self.clients:
            if client.kind in ("produce", "stream"):
                ends |= client.ends
        return ends

    def wait_reads(self, on=None):
        """Waits until the consumers have read all records that are acknowledged by now."""
        ends = self.acked_ends()
        self._wait_each(self.select("consume", on=on), lambda c: c.ends >= ends, f"reach {ends}")

    def wait_healthy(self):
        def is_in_sync(broker):
            rows = self.view(broker)
            return len(rows) == self.partitions + 1 and all(
                row["LeaderId"] > 0 and len(row["IsrNodes"]) == self.factor()
                for row in rows.values()
            )

        # Metadata is much cheaper to poll than busctl.
        self.until(
            lambda: all(map(is_in_sync, self.brokers)) and self.brokers.is_healthy(),
            "a healthy cluster",
        )

    def wait_recovered(self):
        """Waits for a healthy cluster and for progress of every client."""
        self.update()
        commits = {client: client.counts["commit"] for client in self.select("group")}
        self.wait_acks()
        self.wait_healthy()
        self.wait_reads()
        self._wait_each(commits, lambda c: c.counts["commit"] > commits[c], "commit")
        self.check_commits()

    # ---- checking ----

    def check_commits(self):
        """Checks that no committed offset is below one that was acknowledged or fetched before."""
        for client in self.clients:
            self._committed |= client.commits

        def fetch():
            for broker in self.brokers:
                response = call(broker, "OffsetFetch", 5, GroupId=GROUP, Topics=None)
                if response["ErrorCode"] == 0:
                    return response
            return None

        topics = self.until(fetch, "a coordinator")["Topics"]
        rows = [row for topic in topics for row in topic["Partitions"]]
        now = collections.Counter({row["PartitionIndex"]: row["CommittedOffset"] for row in rows})
        assert now >= self._committed, f"committed offsets fell from {self._committed} to {now}"
        self._committed = now

    def _member_violations(self, log):
        """Reports records that the group skipped, or that differ from those in the log."""
        read = set()
        for client in self.clients:
            if client.kind == "group":
                read.update(line for line in client.process.lines() if line.startswith("read"))

        stored = {line for line in log if line.startswith("read")}
        yield from (f"not in the log, but the group has: {line}" for line in read - stored)
        for line in stored - read:
            _, partition, offset, *_ = line.split()
            if int(offset) < self._committed[int(partition)]:
                yield f"the group skipped: {line}"

    def check_replicas(self, topic, partition, end):
        """Checks that all replicas have the same batches below `end`, in rising leader epochs."""
        nodes = self.view(self.brokers.node(1))[topic, partition]["ReplicaNodes"]
        replicas = [self.brokers.node(node) for node in nodes]
        copies = [stored_batches(broker, topic, partition) for broker in replicas]
        assert all(copies), f"a replica of {topic}-{partition} is empty"

        start = 0
        if topic == OFFSETS:  # each replica compacts by itself, but never its last segment
            start = max(int(segments(broker, topic, partition)[-1].stem) for broker in replicas)
        first, *others = ([b for b in batches if start <= b[0] < end] for batches in copies)
        for node, other in zip(nodes[1:], others):
            for a, b in itertools.zip_longest(first, other):
                assert a == b, f"{topic}-{partition}: {nodes[0]} has {a!r:.200}, {node} {b!r:.200}"

        epochs = [struct.unpack_from(">i", raw, 12)[0] for _, raw in first]
        assert epochs == sorted(epochs), f"the leader epochs of {topic}-{partition} fall"

    def finish(self):
        """Stops the clients, and checks the whole history. Returns the number of records."""
        self.stop_clients(self.select("produce", "stream"))
        self.wait_reads()
        self.stop_clients(self.select())
        self.check_commits()

        def find_ends(topic):
            ends = [row["end_offset"] for row in self.brokers.node(1).partitions(topic)]
            return None not in ends and ends

        ends = {t: self.until(lambda: find_ends(t), f"the ends of {t}") for t in (TOPIC, OFFSETS)}
        late = self.brokers.node(1).worker("consume", TOPIC, 0, sum(ends[TOPIC]))
        assert late.wait() == 0, late.tail()

        producers = [c.process for c in self.clients if c.kind in ("produce", "stream")]
        readers = [c for c in self.clients if c.kind == "consume"]
        for reader in readers:
            reader.process.name = repr(reader)  # unique among all hosts
        history.expect_valid(producers, late.lines(), [reader.process for reader in readers])
        violations = list(self._member_violations(late.lines()))
        assert not violations, violations[:20]

        self.wait_healthy()  # a replica in the ISR has all records below the high watermark
        for topic, offsets in ends.items():
            for partition, end in enumerate(offsets):
                self.check_replicas(topic, partition, end)
        return sum(ends[TOPIC])
