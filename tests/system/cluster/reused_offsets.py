# SPDX-License-Identifier: Apache-2.0
"""A log loses records that a group has committed, and new records reuse their offsets."""

import cluster
import cluster_load
import group_member
import harness
import pytest

SETTINGS = {
    **group_member.SETTINGS,
    "offsets.topic.num.partitions": 1,
    "leader.imbalance.check.interval.ms": 0,
    "listeners": "127.0.0.1:0",
    "flush.interval.ms": 3600000,
}


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def write(broker, topic, count, *settings):
    worker = broker.worker("produce", topic, 1, count, "worker.size=100", *settings)
    assert worker.wait() == 0 and worker.count("ack") == count, worker.tail()


def segment_of(broker, topic):
    return max(broker.partition_dir(topic).glob("[0-9]*.log"))


def lose_tail(broker, topic, kept):
    """Kills busd, and takes its shared memory and what was appended to `kept`. No reboot."""
    broker.kill()
    segment = segment_of(broker, topic)
    segment.write_bytes(kept.ljust(segment.stat().st_size, b"\0"))
    broker.remove_shared_memory()


def committed(broker, group):
    """Returns the offset and the lag that busctl reports for the only partition of a group."""
    (row,) = broker.json("group", "describe", group)[0]["partitions"]
    return row["committed"], row["lag"]


@pytest.mark.needs("python3-confluent-kafka", found=cluster_load.has_librdkafka())
def test_librdkafka_resumes(brokers):
    """librdkafka resumes where the log was truncated.

    The coordinator has no replica of the partition, and fails over before the group returns."""
    one, two, three = brokers
    three.busctl("topic", "create", "t", "-r", 1, "-c", "flush.on.ack=false")
    write(three, "t", 10)
    kept = segment_of(three, "t").read_bytes()
    write(three, "t", 10)

    def consume(until):
        command = [cluster_load.PYTHON, harness.SOURCE / "tests/system/lib/rdkafka_worker.py"]
        command += ["group", "%s:%d" % one.kafka()[0], "t", 1, "group.id=g"]
        command += ["auto.offset.reset=earliest", "enable.auto.commit=true"]
        process = one.spawn(command, "rdkafka")
        process.wait_for_line(f"read 0 {until - 1} ")
        assert process.stop() == 0, process.tail()
        return [int(line.split()[2]) for line in process.lines() if line.startswith("read")]

    assert consume(20) == list(range(20))
    assert committed(one, "g") == (20, 0)
    lose_tail(three, "t", kept)
    three.start()
    brokers.wait_healthy()
    write(three, "t", 20)
    coordinator = brokers.leader("__consumer_offsets")
    assert coordinator.stop() == 0
    coordinator.start()
    brokers.wait_healthy()
    harness.until(lambda: committed(two, "g") == (10, 20), "the offset of the truncation")
    assert consume(30) == list(range(10, 30))
    assert committed(one, "g") == (30, 0)


def test_without_leader(brokers):
    """An offset that may be lost is withheld until the leader returns.

    A libbus member uses its other partitions while one cannot be validated."""
    one, _, three = brokers
    three.busctl("topic", "create", "memory", "-r", 1, "-c", "storage.type=memory")
    one.busctl("topic", "create", "other", "-r", 1)
    write(three, "memory", 5)
    one.busctl("group", "reset", "h", "memory", "--to", "end", "--execute")
    # The first restart loses no record. The coordinator must not keep that result for the second.
    three.kill()
    for page in [path for path in three.objects() if path.suffix == ".ctl"]:
        page.unlink()
    three.start()
    brokers.wait_healthy()
    write(three, "memory", 1)
    brokers.until(lambda: committed(one, "h") == (5, 1), "the unchanged offset")
    epoch = three.partitions("memory")[0]["leader_epoch"]
    three.kill()
    three.remove_shared_memory()
    three.start()
    brokers.wait_healthy()
    write(three, "memory", 8)
    (partition,) = three.partitions("memory")
    assert partition["leader_epoch"] > epoch > 0, (partition, epoch)

    # The leader begins that epoch by itself, and registers it with the others in the background.
    def is_registered():
        epochs = {broker.partitions("memory")[0]["leader_epoch"] for broker in brokers}
        return epochs == {partition["leader_epoch"]}

    brokers.until(is_registered, "the new leader epoch")
    assert three.stop() == 0
    brokers.wait_fenced(three)
    assert committed(one, "h") == (None, None)
    write(one, "other", 1)
    member = group_member.subscribed(one, "group.id=h", topics="memory other")
    group_member.poll_until(lambda: member.read, member)
    three.start()
    group_member.poll_until(lambda: len(member.read) == 9, member)
    member.end()


def test_beyond_the_end(brokers):
    """A fail-over keeps a commit beyond the end of the log."""
    brokers.wait_healthy()
    brokers.node(1).busctl("topic", "create", "ahead", "-r", 3)
    leader = brokers.leader("ahead")
    other = brokers.others(leader)[0]
    write(leader, "ahead", 3)
    member = group_member.Member(other, "group.id=i")
    member.do("commit ahead 0 1000")
    assert leader.stop() == 0
    write(brokers.leader("ahead"), "ahead", 3)
    assert member.offset("committed ahead 0") == 1000
    leader.start()
