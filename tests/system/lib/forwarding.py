# SPDX-License-Identifier: Apache-2.0
"""Two clusters and shmbus-forward between them. The center is behind TLS and SASL."""

import base64
import collections
import contextlib
import json
import os
import queue
import re
import shutil
import socket
import struct
import sys
import threading
import time

import certificates
import checker
import cluster
import harness
import pytest

sys.path.append(str(harness.SOURCE / "tests/interop"))
from wire_client import connection  # noqa: E402

TOPIC_RIGHTS = "create,write,read,describe-configs"
PROGRAM = harness.BUILD / "tools/forward/shmbus-forward"
GROUP = "shmbus-forward.test"
COMMITTED = "isolation.level=read_committed"
ONCE = "--exactly-once"
MODES = ("--to",), ("--to", ONCE), ("--from",)
WAYS = [" ".join(options) for options in MODES]  # as the parameters of a case
REFRESH = {"topic.metadata.refresh.interval.ms": 300}
CHUNK_BYTES = 1400
UID = 61001  # of an unprivileged forwarder

# The markers of a case that runs the forwarder.
NEEDS = [pytest.mark.needs("librdkafka-dev", found=PROGRAM.exists()), pytest.mark.needs("openssl")]


class Relay:
    """A TCP relay that acts as a slow link with a long round trip, and can lose what it carries.
    All connections share `rate`, in bytes per second for each direction."""

    def __init__(self, address, target, rate=1e9, round_trip_s=0.0):
        self.target, self.rate, self.round_trip_s = target, rate, round_trip_s
        self.bytes = 0
        self.on_request = lambda data: True  # False drops the data
        self.passes_responses = True
        self._free_at = [0.0, 0.0]
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._sockets = []

        self._server = socket.socket()
        # A large buffer would acknowledge bytes long before they have crossed the link.
        self._server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        self._server.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, CHUNK_BYTES)
        self._server.bind(address)
        self._server.listen()
        self._start(self._accept)

    def disconnect(self):
        sockets, self._sockets = self._sockets, []
        self._shut(*sockets)

    def close(self):
        self._closed.set()
        self._shut(self._server)
        self.disconnect()

    @staticmethod
    def _shut(*sockets):
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def _start(function, *arguments):
        threading.Thread(target=function, args=arguments, daemon=True).start()

    def _accept(self):
        while not self._closed.is_set():
            with contextlib.suppress(OSError):
                pair = self._server.accept()[0], socket.create_connection(self.target)
                self._sockets += pair
                for way in 0, 1:
                    pair[way].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    line = queue.Queue()
                    self._start(self._read, pair[way], way, line)
                    self._start(self._write, pair[1 - way], line)

    def _read(self, source, way, line):
        is_intact = True
        with contextlib.suppress(OSError):
            while data := source.recv(CHUNK_BYTES):
                with self._lock:
                    self.bytes += len(data)
                    sent = max(self._free_at[way], time.monotonic()) + len(data) / self.rate
                    self._free_at[way] = sent

                # After one loss nothing more passes, since a TCP stream cannot have a gap.
                is_intact &= self.passes_responses if way else self.on_request(data)
                if is_intact:
                    line.put((sent + self.round_trip_s / 2, data))
                self._closed.wait(sent - time.monotonic())
        line.put(None)

    def _write(self, target, line):
        with contextlib.suppress(OSError):
            for due, data in iter(line.get, None):
                self._closed.wait(due - time.monotonic())
                target.sendall(data)
        self._shut(target)


class Link:
    """`edge` and `center` are single brokers that have not been started yet."""

    def __init__(self, hosts, directory):
        self.hosts, self.directory = hosts, directory
        alone = {"cluster.listener": None, "offsets.topic.num.partitions": 1}
        alone["log.segment.bytes"] = "2m"
        self.edge, self.center = hosts.prepare(alone), hosts.prepare(alone)
        self.address = f"{self.center.address}:9093"

        authority = certificates.Authority(directory)
        certificates.certificate(directory, "server", "/CN=center", address=self.center.address)
        self.center.settings.update(authority.settings(listeners=f"SASL_SSL://{self.address}"))
        self.center.settings["sasl.enabled.mechanisms"] = "PLAIN,SCRAM-SHA-256"
        self.edge.settings["http.listener"] = "127.0.0.1:0"

        self.program, self.preexec, self.relay = PROGRAM, None, None
        self.properties = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": directory / "ca.pem",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "site",
            "sasl.password": "secret = 1",
            "reconnect.backoff.max.ms": 200,
        }

    def add_relay(self, protocol="SASL_SSL", **options):
        """Puts a Relay before the center, which must not have started."""
        host = self.center.address
        self.relay, self.address = Relay((host, 9094), (host, 9093), **options), f"{host}:9094"
        self.center.settings["listeners"] = f"{protocol}://{host}:9093"
        self.center.settings["advertised.listeners"] = f"{protocol}://{self.address}"
        self.properties.update({"security.protocol": protocol, "sasl.mechanism": "SCRAM-SHA-256"})

    def drop_privileges(self):
        """Runs forwarders as UID. The edge must not have started."""
        if os.geteuid() != 0:
            pytest.skip("switching users requires root")
        self.preexec = lambda: (os.setgroups([]), os.setgid(UID), os.setuid(UID))
        self.program = shutil.copy(PROGRAM, self.directory)
        self.edge.settings["socket.mode"] = "0666"
        for path in self.directory, self.directory / "ca.pem", self.edge.directory:
            path.chmod(0o755)

    def deny(self, bus, topic, operation):
        user = UID if bus is self.edge else "site"
        bus.busctl("acl", "add", "-x", user, "--deny", "-t", topic, "-o", operation)

    def start_center(self):
        self.center.start()
        self.center.busctl("user", "add", "site", stdin=self.properties["sasl.password"] + "\n")
        self.center.busctl("acl", "add", "-x", "site", "-t", "*", "-o", TOPIC_RIGHTS)
        self.center.busctl("acl", "add", "-x", "site", "-g", "*", "-o", "read")
        self.center.busctl("acl", "add", "-x", "site", "-T", "*", "-o", "write")

    def forward(self, direction, *arguments, address=None, name="test", properties=None, env=None):
        """Starts a forwarder on the edge's host, and returns it."""
        path = self.directory / f"{self.edge.names}.properties"
        settings = {**self.properties, **(properties or {})}
        path.write_text("# a comment\n\n" + "".join(f"{n} = {v}\n" for n, v in settings.items()))

        command = [self.program, direction, address or self.address, "-F", path, "--name", name]
        command += ["--socket", self.edge.socket, *arguments]
        path.chmod(0o644)
        process = self.edge.spawn(command, "forward", env=env, preexec=self.preexec)
        process.properties = path
        return process

    def ends(self, direction):
        """Returns the source and the target."""
        return (self.edge, self.center) if direction == "--to" else (self.center, self.edge)

    def lag(self):
        """Returns the lag of the edge's group in each topic, which includes only commits."""
        out = self.edge.busctl("--json", "group", "describe", GROUP, check=False).stdout
        lag = {}
        for row in json.loads(out)["partitions"] if out else ():
            if row["committed"] is not None and row["topic"] != GROUP:
                lag[row["topic"]] = lag.get(row["topic"], 0) + (row["lag"] or 0)
        return lag

    def wait_lag(self, **lag):
        harness.until(lambda: self.lag() == lag, f"the lag {lag}", detail=self.lag)

    def positions(self):
        """Returns the partitions that have a stored position."""
        return {row["key"] for row in records(self.edge, GROUP)}

    def wait_health(self, check, pattern):
        """Waits until a health check of the edge fails with a matching message."""

        def problems():
            return {p["check"]: p["message"] for p in self.edge.json("status")[0]["problems"]}

        harness.until(
            lambda: re.search(pattern, problems().get(check, "")), pattern, detail=problems
        )

    def wait_remote_offset(self, total):
        """Waits until the offsets of the center's only group add up to `total`."""
        group = harness.until(lambda: self.center.json("group", "list"), "a group")[0]["group"]

        def committed():
            rows = self.center.json("group", "describe", group)[0]["partitions"]
            return sum(row["committed"] or 0 for row in rows)

        harness.until(lambda: committed() == total, f"the remote offset {total}")


@contextlib.contextmanager
def link(hosts=False, start=True, relay=None, unprivileged=False):
    """Yields a Link. With `hosts`, each cluster has its own network namespace."""
    with certificates.temporary_directory() as directory, cluster.Cluster(0, hosts) as brokers:
        made = Link(brokers, directory)
        if relay:
            made.add_relay(**relay)
        if unprivileged:
            made.drop_privileges()
        if start:
            made.edge.start()
            made.start_center()
        if start and unprivileged:
            made.edge.busctl("acl", "add", "-x", UID, "-t", "*", "-o", TOPIC_RIGHTS)

        try:
            yield made
        except Exception:
            for process in made.edge.processes:
                if process.name.startswith("forward"):
                    print(f"# --- {process.name}:\n{process.tail()}".replace("\n", "\n# "))
            raise
        finally:
            if made.relay:
                made.relay.close()


def noise(length):
    """Returns text that compresses to three quarters of its length."""
    return base64.b64encode(os.urandom(length)).decode()[:length]


def create(bus, topic, *options):
    bus.busctl("topic", "create", topic, *options, wait=False)


def send(bus, topic, values, *options):
    bus.busctl("produce", *options, topic, stdin="".join(f"{value}\n" for value in values))


def records(bus, topic):
    """Returns the committed records by partition and offset; none if the topic is missing."""
    rows = bus.json("consume", "-e", "-X", COMMITTED, topic, check=False)
    return sorted(rows, key=lambda row: (row["partition"], row["offset"]))


def values(bus, topic):
    return [row["value"] for row in records(bus, topic)]


# An encoded StoredLink of kafka.messages, and its first fields.
Stored = collections.namedtuple("Stored", "value doubt_offset doubt_index is_deleted has_commit")


def stored_positions(bus):
    """Returns all that the link has stored, oldest first."""
    done = bus.busctl("consume", "-e", "-X", COMMITTED, "-f", "%{hex}s\n", GROUP, check=False)
    found = map(bytes.fromhex, done.stdout.split())
    return [Stored(value, *struct.unpack_from(">6xqi??", value)) for value in found]


def store_position(bus, key, value):
    record = {"key": key, "value": {"base64": base64.b64encode(value).decode()}}
    send(bus, GROUP, [json.dumps(record)], "-J")


def restore_doubt(bus, key):
    """Stores the first position with a transaction in doubt again."""
    store_position(bus, key, next(s.value for s in stored_positions(bus) if s.doubt_offset >= 0))


def _call(bus, name, version, **request):
    """Returns the response for the only partition of a request."""
    with connection.Client(bus.socket) as client:
        partition = client.call(name, version, **request)["Topics"][0]["Partitions"][0]
    assert partition["ErrorCode"] == 0, partition
    return partition


def _fetch_commit(bus, group, topic):
    topics = [{"Name": topic, "PartitionIndexes": [0]}]
    return _call(bus, "OffsetFetch", 7, GroupId=group, Topics=topics)


def commit_metadata(bus, group, topic):
    """Returns the metadata of a group's commit for partition 0, in which links store text."""
    return _fetch_commit(bus, group, topic)["Metadata"]


def edit_commit(bus, group, topic, old, new):
    """Replaces a part of commit_metadata(), and returns the result. The offset stays."""
    commit = _fetch_commit(bus, group, topic)
    assert old in commit["Metadata"], commit
    offset, text = commit["CommittedOffset"], commit["Metadata"].replace(old, new)

    partition = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": text}
    topics = [{"Name": topic, "Partitions": [partition]}]
    _call(bus, "OffsetCommit", 8, GroupId=group, GenerationIdOrMemberEpoch=-1, Topics=topics)
    return text


def expect(bus, topic, expected, repeats=False):
    """Waits for these values, in this order. With `repeats`, only the first copy of each counts."""
    expected = list(expected)
    harness.until(
        lambda: set(values(bus, topic)) >= set(expected),
        f"{len(expected)} records in {topic}",
        detail=lambda: str(values(bus, topic))[:1000],
    )

    found = values(bus, topic)
    found = list(dict.fromkeys(found)) if repeats else found
    assert found == expected, [value[:20] for value in found]


def check_history(producers, target, repeats, seconds=harness.TIMEOUT_S):
    """Stops the last of these workers, and checks the target's copy of their topic "t"."""
    producers[-1].stop()
    history = checker.History()
    for producer in producers:
        history.add_producer(producer.lines())
    reader = target.worker("consume", "t", 0, 0, COMMITTED)

    def has_all(_):
        history.reads.clear()
        history.add_consumer("target", reader.lines())
        return {read[2:] for read in history.reads["target"]} >= set(history.acked)

    reader.until(has_all, "all acknowledged records", seconds)
    violations = checker.check_copy(history, "target", duplicates_allowed=repeats)
    assert not violations, violations[:10]
