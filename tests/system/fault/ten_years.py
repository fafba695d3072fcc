# SPDX-License-Identifier: Apache-2.0
"""Ten years on 256 MiB of disk, with default settings. No write is rejected, no record
is lost or expires early, and the tenth year needs no more resources than the second.

A year has SHMBUS_ROUNDS rounds. In each, new clients write to 50 partitions, a day passes, and new
groups read. The clocks of the SHMBUS_BROKERS brokers then jump to the next round. In four of the
years, each round has power cuts, which discard what the file system has not flushed, and a boot
with a stale clock. The last five years have none, so that a leak in the process shows."""

import collections
import contextlib
import os
import pathlib
import re
import time

import cluster
import gateway
import harness
import small_disk
from gateway import DAY, HOUR, MINUTE

ROUNDS = min(int(os.environ.get("SHMBUS_ROUNDS", 1)), 26)  # a round must outlast the retention
BROKERS = int(os.environ.get("SHMBUS_BROKERS", 1))
KIB, MIB = 1 << 10, 1 << 20
YEARS_WITH_CUTS = 1, 3, 4, 5
PRIVATE_BYTES_MAX = 32 * MIB
TOPICS = {
    "stream": (36,),
    "table": (8, "-c", "cleanup.policy=compact"),
    "jobs": (2,),
    "ledger": (3,),
    "live": (1, "--memory", "4m"),
}
# Each jump ends the leases, so a check that only a jump starts would never find a coordinator.
CLUSTER_SETTINGS = {
    "offsets.retention.check.interval.ms": 200,
    "log.retention.check.interval.ms": 1000,
}
CLUSTER_PAUSE_S = 5  # between the jumps of a wait, for the same reason
CLIENTS = 4  # of each kind in a round
PADDING = b" " * 32000  # two rounds a year write more than the disk holds

# The elections of a cluster lengthen its metadata log, which is cut after every 4096 entries.
METADATA_LOG_BYTES = 2 * MIB if BROKERS > 1 else 0
# By how much a figure may rise, besides a tenth.
NOISE = {
    "disk": 8 * MIB,
    "log bytes": 96 * KIB,  # of compacted topics, until they are half dirty
    "files": 32,
    "LMDB": 256 * KIB,
    "metadata log": METADATA_LOG_BYTES,
    "shared memory": MIB,
    "private memory": MIB,
    "descriptors": 10,
    "mappings": 64,  # the stacks of the flushers, which start on demand
    "bytes read at the start": 256 * KIB + METADATA_LOG_BYTES,
    "page faults at the start": 500,
}


def proc(bus, name):
    return pathlib.Path(f"/proc/{bus.busd.pid}/{name}")


def private_bytes(bus):
    return int(re.search(r"RssAnon:\s*(\d+)", proc(bus, "status").read_text())[1]) * KIB


def allocated_bytes(paths):
    total = 0
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def read_log(path):
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
        return file.read(4 * MIB).rstrip(b"\0") if any(file.peek(64)[:64]) else b""
    return b""


def files_in(directory):
    return [pathlib.Path(top, name) for top, _, names in os.walk(directory) for name in names]


def usage(bus):
    files = files_in(bus.data)
    shared = [path for top in bus.shm_directories() for path in files_in(top)]
    return {
        "disk": allocated_bytes(files),
        "log bytes": sum(len(read_log(path)) for path in files if path.suffix == ".log"),
        "files": len(files),
        "LMDB": allocated_bytes(bus.data.glob("meta/*.mdb")),
        "metadata log": allocated_bytes(bus.data.glob("raft/*.mdb")),
        "shared memory": allocated_bytes(shared),
        "private memory": private_bytes(bus),
        "descriptors": len(os.listdir(proc(bus, "fd"))),
        "mappings": proc(bus, "maps").read_text().count("\n"),
    }


def start_work(bus):
    return {
        "bytes read at the start": int(proc(bus, "io").read_text().split()[1]),
        "page faults at the start": int(proc(bus, "stat").read_text().split()[9]),
    }


class Site:
    """The hosts, and what their clients have written."""

    def __init__(self, stack):
        self.shmbus = gateway.require()
        # A copy of a mount in the namespace of another test would prevent its power cut.
        harness.bind_mount(pathlib.Path("/dev/null"), "/dev/null")()
        self.brokers = stack.enter_context(cluster.Cluster(0))
        self.brokers.settings = {"cluster.listener": None} if BROKERS == 1 else CLUSTER_SETTINGS
        self.hosts, self.disks = [], []
        for _ in range(BROKERS):
            self.add_host(stack)
        self.bus = self.hosts[0].bus
        self.config = {"socket.path": str(self.bus.socket)}
        self.round = self.jumped_at = 0
        self.table = {}
        self.peak_bytes = 0
        self.brokers.wait_healthy()
        for topic, options in TOPICS.items():
            self.bus.busctl("topic", "create", topic, "-p", *options)

    def add_host(self, stack):
        bus = self.brokers.prepare()
        memory = small_disk.Disk(bus.directory, "tmpfs", 257 * MIB)  # makes the flushes fast
        stack.callback(memory.close)
        self.disks.append(small_disk.Disk(memory.path, "ext4", 256 * MIB))
        stack.callback(self.disks[-1].close)
        bus.data = self.disks[-1].path / "data"
        if self.hosts:
            bus.token = bus.directory / "token"
            bus.token.write_text(self.hosts[0].bus.busctl("cluster", "invite").stdout)
        self.hosts.append(gateway.Host(bus))
        stack.callback(self.hosts[-1].cut_power)
        self.hosts[-1].boot()

    def sample_memory(self):
        self.peak_bytes = max(self.peak_bytes, *map(private_bytes, self.brokers))

    def let_pass(self, seconds):
        self.sample_memory()
        for host in self.hosts:
            host.let_pass(seconds)
        self.brokers.wait_healthy()
        self.jumped_at = time.monotonic()

    def power_cut(self, **boot):
        """Returns the work of the starts."""
        self.sample_memory()
        work = collections.Counter()
        for host in self.hosts:
            host.cut_power()
        for disk in self.disks:
            disk.cut_power()
        for host in self.hosts:
            host.boot(**boot)
            work |= collections.Counter(start_work(host.bus))
        self.brokers.wait_healthy()
        return work

    def write(self):
        """Returns the values that each topic has got, without their padding."""
        sent = collections.defaultdict(list)

        def send(producer, topic, count, padding=b""):
            for i in range(count):
                value = b"%d/%d" % (self.round, len(sent[topic]))
                producer.produce(topic, value + padding, partition=i % TOPICS[topic][0])
                sent[topic].append(value)

        for client in range(CLIENTS):
            direct = "never" if client % 2 else "auto"
            with self.shmbus.Producer({**self.config, "direct": direct}) as producer:
                send(producer, "stream", 108, PADDING)
                send(producer, "jobs", 10)
                send(producer, "live", 40, PADDING)
                for i in range(50):
                    changes = {
                        f"sensor-{i}": b"%d" % self.round,
                        f"session-{self.round}-{i}": b"open",
                        f"session-{self.round - 1}-{i}": None,
                    }
                    for key, value in changes.items():
                        producer.produce("table", value, key=key)
                    self.table.update(changes)
                assert producer.flush() == 0
            name = f"writer-{self.round}-{client}"
            with self.shmbus.Producer({**self.config, "transactional.id": name}) as producer:
                with contextlib.suppress(KeyError), producer.transaction():
                    producer.produce("ledger", b"aborted")
                    producer.flush()
                    raise KeyError
                with producer.transaction():
                    send(producer, "ledger", 3)
        return sent

    def read(self, sent):
        for client, topic in enumerate(["stream"] + ["ledger"] * (CLIENTS - 1)):
            group = f"reader-{self.round}-{client}"
            config = {"group.id": group, "isolation.level": "read_committed"}
            with self.shmbus.Consumer({**self.config, **config}) as consumer:
                consumer.subscribe([topic])
                values = [consumer.poll(harness.TIMEOUT_S).value().strip() for _ in sent[topic]]
            assert sorted(values) == sorted(sent[topic]), (topic, values)
        with self.shmbus.Queue("jobs", config=self.config) as queue:
            while sent["jobs"]:
                with queue.poll(harness.TIMEOUT_S) as job:
                    sent["jobs"].remove(job.value())
        table = {row["key"]: row["value"] for row in self.bus.json("consume", "-e", "table")}
        self.table = {key: value for key, value in self.table.items() if value}
        assert {key: value.encode() for key, value in table.items() if value} == self.table

    def start_checks(self):
        """Also ages the records that busd has dated only after the last jump."""
        if BROKERS == 1:
            self.let_pass(DAY)
        elif time.monotonic() - self.jumped_at > CLUSTER_PAUSE_S:
            self.let_pass(8 * DAY)

    def unexpired(self):
        partitions = [p for t in ("stream", "jobs", "ledger") for p in self.bus.partitions(t)]
        return [p for p in partitions if p["start_offset"] < p["end_offset"]]

    def expire_names(self):
        def names():
            if BROKERS == 1:  # in a cluster, the coordinators would load again and again
                self.let_pass(DAY)
            groups = [row for row in self.bus.json("group", "list") if "reader" in row["group"]]
            return groups + self.bus.json("transaction", "list")

        self.let_pass(8 * DAY)
        harness.until(lambda: not names(), "the groups and ids to expire", detail=names)

    def run_round(self, has_cuts):
        self.round += 1
        if has_cuts:
            self.power_cut(downtime=8 * DAY, stale=True)
        sent = self.write()
        self.let_pass(DAY)
        if has_cuts:
            self.power_cut(downtime=HOUR)
            self.let_pass(10 * MINUTE)
        self.read(sent)
        self.let_pass(max(self.round * 365 * DAY // ROUNDS - self.hosts[0].time, 8 * DAY))
        harness.until(
            lambda: not self.unexpired() or self.start_checks(), "expiry", detail=self.unexpired
        )

    def measure(self):
        """Returns the highest figures among the brokers, after another day of cleaning."""
        self.let_pass(DAY)
        figures = collections.Counter()
        for bus in self.brokers:
            figures |= collections.Counter(usage(bus))
        return figures


def grown(before, after):
    return {of: (before[of], n) for of, n in after.items() if n > before[of] * 1.1 + NOISE[of]}


@small_disk.needs("ext4")
def test_ten_years():
    """Nothing grows in ten years."""
    with contextlib.ExitStack() as stack:
        site = Site(stack)
        for year in range(1, 11):
            for _ in range(ROUNDS):
                site.run_round(year in YEARS_WITH_CUTS)
            if year in (2, 10):
                site.expire_names()
            figures = site.measure()
            if year == 2:
                second = figures = figures | site.power_cut()
            print(f"# year {year}: {dict(figures)}", flush=True)

        def growth():
            return grown(second, site.measure())

        harness.until(lambda: not growth(), "the figures of the second year", detail=growth)
        work = site.power_cut()
        print(f"# {dict(work)}; peak private memory: {site.peak_bytes / MIB:.1f} MiB")
        assert not grown(second, work), grown(second, work)
        assert site.peak_bytes <= PRIVATE_BYTES_MAX
