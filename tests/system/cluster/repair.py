# SPDX-License-Identifier: Apache-2.0
"""Corrupt segments are repaired from other replicas, and no consumer sees the corruption."""

import os
import signal

import cluster
import cluster_load
import history
import pytest

from wire_client import connection, txn

COUNT = 4000
PRODUCER = ("acks=all", "enable.idempotence=true", "worker.size=1500", "batch.size=8000")
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "log.cleaner.backoff.ms": 100,
    "log.initial.task.delay.ms": 0,
    "log.scrub.interval.ms": 0,
}


pytestmark = pytest.mark.step

brokers = cluster.Cluster(3, settings=SETTINGS)
originals = {}  # for each topic, its batches before any corruption
places = {}  # the file and the position of each batch that flip() has changed


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global leader, first, second, producer
    with brokers:
        brokers.observer().busctl("topic", "create", "t", "-r", 3)
        leader = brokers.leader("t")
        first, second = brokers.others(leader)
        producer = leader.worker("stream", "t", 1, COUNT, *PRODUCER)
        assert producer.wait() == 0, producer.tail()
        originals["t"] = stored(leader)
        wait_repaired(*brokers)
        yield


def stored(broker, topic="t"):
    return cluster_load.stored_batches(broker, topic, 0)


def matches_compacted(broker, topic):
    """Compares all bytes except the CRC and the checksum of the offset, which the cleaner sets."""

    def content(batches):
        return [(offset, raw[:17], raw[21] & 1, raw[22:]) for offset, raw in batches]

    return content(stored(broker, topic)) == content(originals[topic])


def flip(broker, index, at=70, topic="t"):
    """Flips a bit in byte `at` of a batch. A second call undoes that."""
    raw = originals[topic][index][1]
    path, position = places[broker, topic, index] = places.get((broker, topic, index)) or next(
        (path, path.read_bytes().find(raw))
        for path in cluster_load.segments(broker, topic, 0)
        if raw in path.read_bytes()
    )
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, position + at)[0]
        os.pwrite(file.fileno(), bytes([byte ^ 4]), position + at)


def wait_repaired(*which):
    for broker in which:
        brokers.until(lambda: stored(broker) == originals["t"], f"the repair of {broker}")


def fetch(broker, index):
    """Returns the error code of a Fetch for one batch."""
    partition = {"Partition": 0, "FetchOffset": originals["t"][index][0], "PartitionMaxBytes": 1}
    topics = [{"Topic": "t", "Partitions": [{"CurrentLeaderEpoch": -1, **partition}]}]
    response = cluster_load.call(broker, "Fetch", 11, ReplicaId=-1, SessionEpoch=-1, Topics=topics)
    return response["Responses"][0]["Partitions"][0]["ErrorCode"]


def check_records(broker):
    history.expect_valid([producer], broker.read_all("t"), min_acked=COUNT)


def set_interval(ms):
    leader.busctl("config", "set", f"log.scrub.interval.ms={ms}")


def test_found_by_readers():
    """Corruption that a reader finds is repaired, and not passed on."""
    for broker, index in ((first, 5), (leader, 9)):
        flip(broker, index)
        # busd trusts a batch that it has just verified until its next maintenance pass.
        brokers.until(lambda: fetch(broker, index) == 56, "KAFKA_STORAGE_ERROR")
        wait_repaired(broker)
    for broker, index in ((first, 15), (leader, 19)):
        flip(broker, index)
        check_records(broker)
        wait_repaired(broker)


def test_fresh_corruption():
    """Corruption of a batch that was intact a moment ago is repaired, and not passed on.

    The leader has just verified the batch, and so sends it to a host without a replica."""
    leader.busctl("topic", "create", "fresh", "-r", 2)
    owner = brokers.leader("fresh")
    replicas = brokers.partition("fresh")["replicas"]
    (outside,) = [broker for broker in brokers if broker.node not in replicas]
    writer = owner.worker("produce", "fresh", 2, 3, "acks=all")
    assert writer.wait() == 0, writer.tail()
    originals["fresh"] = stored(owner, "fresh")
    flip(owner, 1, topic="fresh")
    history.expect_valid([writer], outside.read_all("fresh"), min_acked=3)


def test_scrub_finds_corruption():
    """The scrub repairs different batches on all replicas."""
    flip(leader, 1, at=7)  # the base offset
    flip(leader, 30, at=10)  # the length
    flip(first, 2, at=15)  # the leader epoch
    flip(first, 31, at=16)  # the magic byte
    flip(second, 3)
    flip(second, -1)  # in the active segment
    set_interval(200)
    wait_repaired(*brokers)
    assert all("discarded the replica" not in broker.busd.err() for broker in brokers)


def test_files_are_lost():
    """Truncated and deleted segments are restored."""
    second.stop()
    paths = cluster_load.segments(second, "t", 0)
    os.truncate(paths[0], 100000)
    second.start()
    brokers.wait_healthy()
    wait_repaired(second)
    cluster_load.segments(first, "t", 0)[1].unlink()
    wait_repaired(first)
    for broker in brokers:
        check_records(broker)


def test_cut_between_batches():
    """A consumer does not skip the lost end of a segment.

    No batch is corrupt, so only the offsets show that some are missing."""
    set_interval(0)
    second.stop()
    size = sum(len(raw) for _, raw in originals["t"][:3])
    os.truncate(cluster_load.segments(second, "t", 0)[0], size)
    second.start()
    brokers.wait_healthy()
    check_records(second)
    set_interval(200)
    wait_repaired(second)


def test_all_copies_are_corrupt():
    """Without a good copy, only that batch is withheld."""
    with first.paused(), second.paused(), leader.paused():
        for broker in brokers:
            flip(broker, 40)
        bad_copy = stored(leader)
    brokers.until(lambda: fetch(leader, 40) == 2, "CORRUPT_MESSAGE")
    assert "cannot be repaired yet" in leader.busd.err()
    assert fetch(leader, 39) == fetch(leader, 41) == 0
    assert all(stored(broker) == bad_copy for broker in brokers)
    leader.wait_problem("corrupt_records")
    flip(first, 40)
    wait_repaired(*brokers)
    leader.wait_problem("corrupt_records", False)


def test_repair_is_interrupted():
    """A repair resumes after a write error and a crash."""
    path = cluster_load.segments(second, "t", 0)[0]
    target, trigger = f"pwrite@{path.parent.name}/{path.name}", second.directory / "trigger"
    failure, crash = f"before:{target}:1+:EIO", f"before:{target}:1:kill"
    assert second.stop() == 0, second.busd.tail()
    trigger.write_text(failure)
    second.start(env=second.environment(fault=f"{failure};{crash}", when=trigger))
    brokers.wait_healthy()
    flip(second, 50)
    second.busd.wait_for_line("the segment cannot be written")
    second.wait_problem("corrupt_records")
    check_records(second)
    (second.directory / "next").write_text(crash)  # an empty trigger would enable both rules
    (second.directory / "next").rename(trigger)
    assert second.busd.wait() == -signal.SIGKILL, second.busd.tail()
    second.start()
    brokers.wait_healthy()
    wait_repaired(*brokers)


def create_compacted(topic, *options):
    """Puts five large batches into one segment. A compacted log could be rolled between them."""
    settings = ("-c", "segment.bytes=4194304", "-c", "min.cleanable.dirty.ratio=1")
    leader.busctl("topic", "create", topic, *options, *settings)
    for n in range(5):
        leader.busctl("produce", topic, "-k", ":", stdin=f"key{n}:" + "v" * 400000 + "\n")
    leader.busctl("topic", "alter", topic, "-c", "cleanup.policy=compact")

    def is_rolled(broker):
        return len(cluster_load.segments(broker, topic, 0)) > 1

    replicas = [brokers.node(node) for node in brokers.partition(topic)["replicas"]]
    brokers.until(lambda: all(map(is_rolled, replicas)), "each replica to roll")


def test_compacted_replica_is_copied():
    """A compacted leader that cannot be repaired is copied.

    An exact fit must come in one response, which this corruption exceeds."""
    set_interval(0)
    create_compacted("c", "-r", 3)
    victim = brokers.leader("c")
    originals["c"] = stored(victim, "c")
    for index in range(4):
        flip(victim, index, topic="c")
    set_interval(200)
    brokers.until(lambda: "discarded the replica" in victim.busd.err(), "a new copy")
    brokers.until(lambda: stored(victim, "c") == originals["c"], "the end of the copy")
    brokers.wait_healthy()
    assert all(stored(broker, "c") == originals["c"] for broker in brokers)


def test_compacted_log():
    """A compacted log has no corruption, and takes an exact fit."""
    settings = ("cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
    leader.busctl("topic", "create", "d", "-r", 3, *(w for s in settings for w in ("-c", s)))
    for n in range(8):
        leader.busctl("produce", "d", "-k", ":", stdin=f"key{n % 2}:" + "v" * 400000 + "\n")
    victim = brokers.others(brokers.leader("d"))[0]
    checkpoint = victim.partition_dir("d") / "cleaner-checkpoint"
    brokers.until(lambda: checkpoint.exists() and "clean 6" in checkpoint.read_text(), "compaction")
    # A pass that finds the last batch has accepted those before it.
    originals["d"] = stored(victim, "d")
    flip(victim, -1, topic="d")
    brokers.until(lambda: "topic d partition 0: offsets 7 to 7" in victim.busd.err(), "a scrub")
    assert victim.busd.err().count("topic d partition 0: offsets") == 1, victim.busd.tail()
    assert stored(victim, "d") == originals["d"]


@pytest.mark.parametrize("role", ["follower", "leader"])
@pytest.mark.parametrize("fault", ["truncated", "missing"])
def test_compacted_log_loses_segment(role, fault):
    """A compacted {role} restores a {fault} segment.

    Compaction keeps the last batch of each segment, so it does not explain such a gap."""
    set_interval(0)
    topic = f"{role}-{fault}"
    settings = ("-c", "cleanup.policy=compact", "-c", "segment.bytes=1048576")
    leader.busctl("topic", "create", topic, "-r", 3, *settings)
    keys = [f"key{n}" for n in range(8)]
    for key in keys:
        leader.busctl("produce", topic, "-k", ":", stdin=f"{key}:" + "v" * 400000 + "\n")
    victim = brokers.leader(topic) if role == "leader" else brokers.others(brokers.leader(topic))[0]
    originals[topic] = stored(victim, topic)
    for broker in brokers:
        assert broker.stop() == 0, broker.busd.tail()
    segment = cluster_load.segments(victim, topic, 0)[1]
    if fault == "truncated":
        os.truncate(segment, 0)
    else:
        segment.unlink()
    for broker in brokers:
        broker.start()
    brokers.wait_healthy()
    assert victim.busctl("consume", "-e", "-f", "%k\n", topic).stdout.split() == keys
    brokers.until(lambda: matches_compacted(victim, topic), "the repair")
    brokers.wait_healthy()


def move(topic, *replicas):
    partitions = [{"PartitionIndex": 0, "Replicas": [broker.node for broker in replicas]}]
    topics = [{"Name": topic, "Partitions": partitions}]
    response = cluster_load.call(replicas[0], "AlterPartitionReassignments", 0, Topics=topics)
    assert response["Responses"][0]["Partitions"][0]["ErrorCode"] == 0, response


def wait_moved(topic, *replicas):
    nodes = sorted(broker.node for broker in replicas)
    brokers.until(lambda: sorted(brokers.partition(topic)["replicas"]) == nodes, "the move")
    brokers.wait_isr(topic, replicas)


def test_cleaner_finds_corruption():
    """Corruption that the cleaner finds is repaired."""
    set_interval(0)
    leader.busctl("topic", "create", "e", "-r", 3, "-c", "cleanup.policy=compact")
    for n in range(3):
        leader.busctl("produce", "e", "-k", ":", stdin=f"key{n}:" + "v" * 100 + "\n")
    victim = brokers.others(brokers.leader("e"))[0]
    originals["e"] = stored(victim, "e")
    flip(victim, 1, topic="e")

    def is_repaired():
        victim.busctl("topic", "compact", "e", check=False)
        return "topic e partition 0: offsets 1 to 1 were corrupt" in victim.busd.err()

    brokers.until(is_repaired, "the repair")
    assert matches_compacted(victim, "e")


def test_move_waits_for_repair():
    """A leader that cannot be repaired blocks no new replica.

    With two replicas in sync, the leader may not leave the ISR until the move has ended."""
    create_compacted("m", "-r", 2, "-c", "min.insync.replicas=2")
    victim = brokers.leader("m")
    originals["m"] = stored(victim, "m")
    for index in range(4):
        flip(victim, index, topic="m")
    move("m", victim, *brokers.others(victim))
    brokers.until(lambda: all(stored(b, "m") == originals["m"] for b in brokers), "three copies")
    wait_moved("m", *brokers)
    brokers.wait_healthy()


def test_coordinator_awaits_repair():
    """A coordinator does not skip a corrupt commit.

    A replica that is killed at once has not yet saved the commit in its snapshot."""
    offsets = "__consumer_offsets"
    topics = [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 7}]}]

    def commit():
        cluster_load.call(leader, "FindCoordinator", 0, Key="g")
        for broker in brokers:
            response = cluster_load.call(
                broker, "OffsetCommit", 7, GroupId="g", GenerationIdOrMemberEpoch=-1, Topics=topics
            )
            if response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0:
                return broker
        return None

    def fetch_offsets():
        response = cluster_load.call(victim, "OffsetFetch", 5, GroupId="g", Topics=None)
        return response["ErrorCode"] == 0 and response

    brokers.until(commit, "a coordinator")
    brokers.wait_isr(offsets, brokers)
    topics[0]["Partitions"][0]["CommittedOffset"] = 8
    victim = brokers.others(brokers.until(commit, "a commit"))[0]
    victim.kill()
    originals[offsets] = stored(victim, offsets)
    flip(victim, -1, topic=offsets)
    victim.start()
    brokers.wait_healthy()
    move(offsets, victim, *brokers.others(victim))
    (topic,) = brokers.until(fetch_offsets, "the new coordinator")["Topics"]
    assert topic["Partitions"][0]["CommittedOffset"] == 8, topic


def test_abort_marker_is_lost():
    """A lost ABORT marker is written again.

    The producer's next COMMIT must not apply to the records that the lost marker aborted."""
    leader.busctl("topic", "create", "x", "-r", 1)
    with connection.Client(leader.socket) as client:
        found = txn.call(client, "FindCoordinator", 3, Key="x", KeyType=1)
    owner = next(broker for broker in brokers if broker.node == found["NodeId"])
    move("x", owner)
    wait_moved("x", owner)
    with connection.Client(owner.socket) as client:
        brokers.until(lambda: brokers.partition("x", via=owner)["leader"] == owner.node, "the role")
        brokers.until(lambda: txn.fetch(client, "x")["ErrorCode"] == 0, "the log")
        writer = txn.start(client, "x", txn.V1)
        writer.send("x", "aborted")
        writer.send("x", "aborted and lost")
        assert writer.abort() == 0
        writer.send("x", "lost")
        writer.send("x", "committed")
        assert writer.commit() == 0
    brokers.until(lambda: len(stored(owner, "x")) == 6, "the last marker")
    originals["x"] = stored(owner, "x")
    # An unreplicated log does not verify again what it has appended, until it is reopened.
    assert owner.stop() == 0, owner.busd.tail()
    for index in (1, 2, 3):
        flip(owner, index, topic="x")
    owner.start()
    brokers.wait_isr("x", [owner])
    successor = brokers.others(owner)[0]
    move("x", successor)
    wait_moved("x", successor)
    command = ("consume", "-e", "x", "-X", "isolation.level=read_committed")
    assert successor.busctl(*command).stdout == "committed\n"
    with connection.Client(successor.socket) as client:
        aborted = txn.fetch(client, "x", IsolationLevel=1)["AbortedTransactions"]
    assert aborted == [{"ProducerId": writer.id, "FirstOffset": 0}], aborted
    brokers.wait_healthy()


def test_operator_gives_up():
    """Only the operator gives up a copy on a broker that is down."""
    leader.busctl("topic", "create", "g", "-r", 2)
    move("g", leader, second)
    wait_moved("g", leader, second)
    for value in "abc":
        leader.busctl("produce", "g", stdin=value * 100 + "\n")
    originals["g"] = stored(leader, "g")
    assert second.stop() == 0, second.busd.tail()
    brokers.wait_fenced(second)
    flip(leader, 1, topic="g")
    move("g", leader, first)
    report = f"g-0 on broker {leader.node} (offsets 1 to 1; waiting for broker {second.node})"
    brokers.until(lambda: report in leader.busctl("health", check=False).stdout, "the report")
    assert stored(first, "g") == originals["g"][:1]
    leader.busctl("cluster", "drain", second.node, "--force", "--reduce-replicas", "--no-wait")
    wait_moved("g", leader, first)
    brokers.until(lambda: stored(leader, "g") == stored(first, "g"), "equal replicas")
    for broker in (leader, first):
        assert broker.busctl("consume", "-e", "g").stdout.split() == ["a" * 100, "c" * 100]
    leader.wait_problem("corrupt_records", False)


def test_shutdown():
    """The brokers shut down cleanly."""
    assert all(broker.stop() == 0 for broker in brokers if broker.is_running())
