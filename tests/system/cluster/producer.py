# SPDX-License-Identifier: Apache-2.0
"""libbus producers on every broker of a cluster, while the leader of their partition fails.

The producers on the leader append in place, and the others use tunnels. Every record is
acknowledged, and is in the log once, in order, at the offset that was reported."""

import contextlib
import itertools
import os
import pathlib
import re
import signal
import subprocess
import sys

import cluster
import harness
import history
import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "interop"))
from wire_client import batches, connection  # noqa: E402

REMEMBERED = 5  # batches of a producer, among which a broker recognizes a duplicate
IN_DOUBT = 100  # batches
BURST = 2000
BROKER_RESOURCE = 4
NUMBERS = itertools.count(1)


def appends_in_place(worker, topic):
    """Returns true if the worker has mapped a segment of the topic for writing."""
    maps = pathlib.Path(f"/proc/{worker.pid}/maps").read_text()
    return re.search(rf" rw-s .*/topics/{topic}-0/", maps)


@contextlib.contextmanager
def paused(worker):
    worker.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        worker.signal(signal.SIGCONT)


class Load:
    """A new topic with a fast and a slow producer on each broker.

    With acks=all, the fast ones are asynchronous. With acks=1, a retry may duplicate a batch, which
    the checker accepts only if it is a single record."""

    def __init__(self, brokers, acks="all", replicas=3):
        self.brokers = brokers
        self.acks = acks
        self.topic = f"t{next(NUMBERS)}"
        brokers.node(1).busctl("topic", "create", self.topic, "-p", 1, "-r", replicas)
        kind = "stream" if acks == "all" else "produce"
        self.streams = {broker: self.start(broker, kind, 2000) for broker in brokers}
        self.workers = [self.start(broker, "produce", 5000) for broker in brokers]
        self.workers += self.streams.values()
        self.finite = []  # producers that exit by themselves

    def start(self, broker, kind, pause_us):
        settings = (f"acks={self.acks}", f"worker.pause_us={pause_us}")
        return broker.worker(kind, self.topic, next(NUMBERS), 0, *settings)

    def __enter__(self):
        self.wait_in_place()
        return self

    def __exit__(self, failure, *_):
        if failure:
            for worker in self.workers + self.finite:
                worker.kill()
            return
        self.brokers.wait_healthy()
        self.wait_in_place()
        self.workers += self.finite
        for worker in self.workers:
            assert worker.stop(2 * harness.TIMEOUT_S) == 0, worker.tail()
            assert worker.count("ack") == worker.count("send"), worker.tail()
        acks = [line for w in self.workers for line in w.lines() if line.startswith("ack")]
        last = max(int(line.split()[-1]) for line in acks)
        # With acks=1, the high watermark follows the acknowledgments.
        self.brokers.until(
            lambda: (self.brokers.partition(self.topic)["end_offset"] or 0) > last,
            "all records to be visible",
        )
        log = self.brokers.leader(self.topic).read_all(self.topic)
        history.expect_valid(self.workers, log, duplicates_allowed=self.acks != "all")

    def catch_up(self, workers):
        """Waits until the workers have acknowledgments for records that they send from now on."""
        for worker, sent in [(worker, worker.count("send")) for worker in workers]:
            worker.until(lambda w, sent=sent: w.count("ack") > sent, "new acknowledgments")

    def wait_in_place(self):
        """Waits until all producers run, in place on the leader."""
        self.catch_up(self.workers)

        def find():
            leader = self.brokers.leader(self.topic)
            return appends_in_place(self.streams[leader], self.topic)

        self.brokers.until(find, "direct appends on the leader")

    @contextlib.contextmanager
    def batches_in_doubt(self):
        """Yields the leader while its followers are stopped and many batches wait for them."""
        leader = self.brokers.leader(self.topic)
        stream = self.streams[leader]
        first, second = self.brokers.others(leader)
        with first.paused(), second.paused():
            stream.until(lambda w: w.count("send") - w.count("ack") >= IN_DOUBT, "a backlog")
            yield leader

    def wait_failover(self, old):
        """Waits until the producers of the other brokers have continued with a new leader."""
        leader = self.brokers.leader(self.topic, other_than=old)
        self.catch_up(self.streams[broker] for broker in self.brokers.others(old))
        return leader


def set_restart_grace(broker, grace_ms, session_ms):
    """A restart that outlasts either limit is a fail-over, which may lose records with acks=1."""
    values = {"broker.restart.grace.ms": grace_ms, "broker.session.timeout.ms": session_ms}
    changes = [{"Name": k, "Value": str(v), "ConfigOperation": 0} for k, v in values.items()]
    resource = {"ResourceType": BROKER_RESOURCE, "ResourceName": "", "Configs": changes}
    with connection.Client(broker.socket) as client:
        (row,) = client.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    assert row["ErrorCode"] == 0, row


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={"broker.session.timeout.ms": 3000}) as shared:
        yield shared


def test_direct_required(brokers):
    """direct=require works only on the leader."""
    brokers.node(1).busctl("topic", "create", "required", "-p", 1, "-r", 3)
    for broker in brokers:
        done = broker.busctl(
            "produce", "-X", "direct=require", "required", stdin="x\n", check=False
        )
        if broker is brokers.leader("required"):
            assert done.returncode == 0, done
        else:
            harness.expect_failure(done, 1, "direct=require", "does not lead the partition")


@pytest.fixture
def without_background_flush():
    with cluster.Cluster(3, settings={"flush.interval.ms": 3600000}) as own:
        yield own


def test_deferred_flush(without_background_flush):
    """Records via the broker share a later flush only while their partition is unreplicated.

    The first record's flush is then confirmed by a broker that has never acknowledged it."""
    brokers = without_background_flush
    brokers.node(1).busctl("topic", "create", "moving", "growing", "-p", 1, "-r", 1)

    def has_records(topic, count, *options):
        done = brokers.leader(topic).busctl("consume", "-e", *options, topic, check=False)
        return len(done.stdout.split()) == count

    def start_producer(topic):
        leader = brokers.leader(topic)
        command = leader.program("busctl"), "--socket", leader.socket, "produce", topic
        producer = leader.spawn([*command, "-X", "direct=never"], topic, stdin=subprocess.PIPE)
        os.write(producer.popen.stdin.fileno(), b"a\n")
        brokers.until(lambda: has_records(topic, 1), "the first record")
        assert has_records(topic, 0, "--durable")
        return producer

    moving = start_producer("moving")
    other = brokers.others(brokers.leader("moving"))[0]
    topics = [{"Name": "moving", "Partitions": [{"PartitionIndex": 0, "Replicas": [other.node]}]}]
    with connection.Client(other.socket) as client:
        client.call("AlterPartitionReassignments", 0, Topics=topics)
    brokers.wait_isr("moving", [other])

    growing = start_producer("growing")
    brokers.node(1).busctl("topic", "alter", "growing", "-r", 3)
    brokers.wait_isr("growing", list(brokers))
    partitions = [{"Index": 0, "Records": batches.build([(0, None, b"b", [])])}]
    data = [{"Name": "growing", "PartitionData": partitions}]

    def is_acknowledged():
        with connection.Client(brokers.leader("growing").socket) as client:
            options = {"Acks": -1, "TimeoutMs": 60000, "AllowsEarlyAck": True}
            response = client.call("Produce", 11, TopicData=data, **options)
        result = response["Responses"][0]["PartitionResponses"][0]
        assert not result.get("Unflushed"), result
        return result["ErrorCode"] == 0

    brokers.until(is_acknowledged, "a replicated record")

    for producer in moving, growing:
        producer.popen.stdin.close()
        assert producer.wait() == 0, producer.tail()
    brokers.until(lambda: has_records("moving", 1, "--durable"), "the flushed record")


def test_factor_changes(brokers):
    """The replication factor rises and falls under producers with acks=all.

    The producers on the leader append in place throughout. They wait for the followers exactly
    while the partition has any."""
    with Load(brokers, replicas=1) as load:
        leader = brokers.leader(load.topic)
        leader.busctl("topic", "alter", load.topic, "-r", 3)
        brokers.wait_isr(load.topic, list(brokers))
        load.wait_in_place()
        with load.batches_in_doubt():
            pass
        brokers.wait_healthy()

        brokers.leader(load.topic).busctl("topic", "alter", load.topic, "-r", 1)
        load.wait_in_place()
        leader = brokers.leader(load.topic)
        first, second = brokers.others(leader)
        with first.paused(), second.paused():
            load.catch_up([load.streams[leader]])


class LineProducer:
    """`busctl produce` with acks=all on the leader of a topic. It fails unless it can append in
    place, and requests a flush only when its input ends."""

    def __init__(self, brokers, topic):
        self.brokers = brokers
        self.topic = topic
        self.leader = brokers.leader(topic)
        self.values = []
        command = [self.leader.program("busctl"), "--socket", self.leader.socket, "produce", topic]
        command += ["-X", "acks=all", "-X", "direct=require"]
        self.process = self.leader.spawn(command, topic, stdin=subprocess.PIPE)

    def append(self, count):
        """Sends records, each in its own batch, and waits until the leader's segment has them."""
        for _ in range(count):
            value = f"record-{len(self.values)}."
            self.values.append(value)
            os.write(self.process.popen.stdin.fileno(), f"{value}\n".encode())
            self.process.until(lambda _: value in self.stored(self.leader), value)

    def stored(self, broker):
        """Returns the values in a broker's segments, also those that consumers cannot read yet."""
        segments = sorted(broker.partition_dir(self.topic).glob("[0-9]*.log"))
        return re.findall(r"record-\d+\.", "".join(s.read_text("latin-1") for s in segments))

    def read(self, *options):
        return self.leader.busctl("consume", "-e", *options, self.topic).stdout.split()

    def finish(self):
        """Ends the input, and checks that each record is durable, once and in order."""
        self.process.popen.stdin.close()
        assert self.process.wait() == 0, self.process.tail()
        self.brokers.until(lambda: self.values[-1] in self.read("--durable"), "durable records")
        assert self.read() == self.values


def test_factor_rises_before_flush(without_background_flush):
    """Direct appends that are not flushed yet survive when their partition becomes replicated."""
    brokers = without_background_flush
    brokers.node(1).busctl("topic", "create", "idle", "busy", "-p", 1, "-r", 1)
    idle, busy = LineProducer(brokers, "idle"), LineProducer(brokers, "busy")

    for producer in idle, busy:
        producer.append(REMEMBERED + 1)
        assert producer.read("--durable") == []
        producer.leader.busctl("topic", "alter", producer.topic, "-r", 3)
        brokers.wait_isr(producer.topic, list(brokers))

    # One producer finds the new control page in an append, and the other only in its flush.
    busy.append(REMEMBERED + 1)
    for producer in idle, busy:
        producer.finish()
        for broker in brokers:
            assert producer.stored(broker) == producer.values, broker


def test_factor_falls_before_commit():
    """Direct appends that await a follower survive when their partition becomes unreplicated."""
    # Only the change of the factor may remove the stopped follower from the ISR.
    settings = {"broker.session.timeout.ms": 600000, "replica.lag.time.max.ms": 600000}
    with cluster.Cluster(3, settings=settings) as brokers:
        brokers.node(1).busctl("topic", "create", "shrinking", "-p", 1, "-r", 3)
        brokers.wait_healthy()
        producer = LineProducer(brokers, "shrinking")
        follower = brokers.others(producer.leader, brokers.controller())[0]

        with follower.paused():
            producer.append(REMEMBERED + 1)
            assert producer.read() == []
            producer.leader.busctl("topic", "alter", "shrinking", "-r", 1)
            producer.append(REMEMBERED + 1)
            producer.finish()


def test_handover(brokers):
    """A graceful stop loses nothing with acks=1.

    Producers on that broker wait for it."""
    with Load(brokers, acks="1") as load:
        leader = brokers.leader(load.topic)
        assert leader.stop() == 0, leader.busd.tail()
        load.wait_failover(leader)
        leader.start()


def test_new_generation(brokers):
    """A new shm generation in the same epoch.

    flush.messages revokes direct access, which ends the shm generation but not the epoch."""
    with Load(brokers) as load:
        for change in ("flush.messages=1000000", "flush.messages"):
            brokers.node(1).busctl("topic", "alter", "-c", change, load.topic)
            load.catch_up(load.workers)
        leader = brokers.leader(load.topic)
        assert leader.stop() == 0, leader.busd.tail()
        leader.start()


def test_leader_killed(brokers):
    """Two leaders are killed with batches in doubt.

    The first leader has truncated its log, and missed two elections, when its producers ask."""
    with Load(brokers) as load:
        with load.batches_in_doubt() as first:
            # Each of these records fills a batch.
            burst = first.worker("stream", load.topic, next(NUMBERS), BURST, "batch.size=128")
            burst.until(lambda w: w.count("send") == BURST, "all records to be sent")
            load.finite.append(burst)
            first.kill()
        second = load.wait_failover(first)
        with paused(load.streams[first]):
            first.start()
            brokers.wait_healthy()
            second.kill()
            brokers.leader(load.topic, other_than=second)
            second.start()


def test_leader_stopped(brokers):
    """The leader is stopped with batches in doubt.

    The leader continues after it was replaced, and must acknowledge nothing of its own."""
    with Load(brokers) as load, contextlib.ExitStack() as stopped:
        with load.batches_in_doubt() as leader:
            stopped.enter_context(leader.paused())
        load.wait_failover(leader)


def test_shared_memory_lost(brokers):
    """The leader loses its shared memory with batches in doubt.

    The restarted leader cannot fence the page that the producers wait on."""
    with Load(brokers) as load:
        with load.batches_in_doubt() as leader:
            leader.kill()
            leader.remove_shared_memory()
            leader.start()


def test_leader_restarted(brokers):
    """The leader restarts within the grace.

    The producers keep appending to the control page while busd restarts within the grace."""
    set_restart_grace(brokers.node(1), 600000, 30000)
    for acks in ("all", "1"):
        with Load(brokers, acks=acks) as load:
            leader = brokers.leader(load.topic)
            leader.kill()
            leader.start()
    set_restart_grace(brokers.node(1), 200, 3000)


def test_lease_ends(brokers):
    """acks=1 waits after the lease has ended."""
    brokers.node(1).busctl("topic", "create", "leased", "-p", 1, "-r", 3)
    leader = brokers.leader("leased")
    settings = ("acks=1", "delivery.timeout.ms=300", "worker.pause_us=2000")
    worker = leader.worker("produce", "leased", next(NUMBERS), 0, *settings)
    worker.until(lambda w: w.count("ack") and appends_in_place(w, "leased"), "direct appends")
    leader.kill()
    worker.wait_for_lines("fail", 2)
    acked = worker.count("ack")
    worker.wait_for_lines("fail", 1)
    assert worker.count("ack") == acked, worker.tail()
    assert "lease has ended" in worker.out(), worker.tail()
    leader.start()
    worker.wait_for_lines("ack", 5)
    assert worker.stop() == 0, worker.tail()
