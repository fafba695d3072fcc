# SPDX-License-Identifier: Apache-2.0
"""If a broker continues after a loss of data, its health names the partition and the cause."""

import os
import re
import shutil
import struct

import cluster
import cluster_load
import harness
import pytest
import web

import reader

DAY_MS = 24 * 3600 * 1000
ROW = struct.Struct(">16siBqx")  # of StoredLosses, after a version and a count of one byte


brokers = cluster.Cluster(3, settings=web.LISTENER)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global a, b, c
    with brokers:
        a, b, c = brokers
        yield


def report(broker):
    problems = broker.json("status")[0]["problems"]
    return "".join(p["message"] for p in problems if p["check"] == "data_loss")


def reported(broker):
    return sorted(set(re.findall(r"(\w+)-0 \(", report(broker))))


def expect(*topics):
    brokers.until(lambda: all(reported(each) == list(topics) for each in brokers), "the reports")


def start_move(topic, *replicas):
    partitions = [{"PartitionIndex": 0, "Replicas": [broker.node for broker in replicas]}]
    topics = [{"Name": topic, "Partitions": partitions}]
    cluster_load.call(a, "AlterPartitionReassignments", 0, Topics=topics)


def move(topic, *replicas):
    start_move(topic, *replicas)
    nodes = [broker.node for broker in replicas]
    brokers.until(lambda: brokers.partition(topic)["replicas"] == nodes, "the move")
    brokers.wait_isr(topic, replicas)


def create(topic, *replicas):
    a.busctl("topic", "create", topic, "-r", 1)
    move(topic, *replicas)
    for value in "kept", "last":
        a.busctl("produce", topic, stdin=value + "\n")


def stop(*stopped):
    for broker in stopped:
        assert broker.stop() == 0, broker.busd.tail()


def truncate(broker, topic):
    """Leaves only the first batch."""
    size = len(cluster_load.stored_batches(broker, topic, 0)[0][1])
    os.truncate(cluster_load.segments(broker, topic, 0)[0], size)


def corrupt(path, word):
    """Changes more bytes than the CRC can correct."""
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), word.upper(), file.read().index(word))


def delete(topic):
    a.busctl("topic", "delete", "--yes", topic)
    expect()


def read(topic):
    return a.busctl("consume", topic, "-e").stdout.split()


@pytest.mark.step
def test_all_replicas():
    """A loss on all replicas is reported, and one that is repaired is not.

    The topic "some" keeps one complete replica."""
    for topic in "all", "some":
        create(topic, a, b, c)
    stop(a, b, c)
    for broker in brokers:
        truncate(broker, "all")
    truncate(a, "some")
    for broker in brokers:
        broker.start()
    expect("all")
    brokers.wait_healthy()
    assert (read("all"), read("some")) == (["kept"], ["kept", "last"])
    assert a.busctl("health", check=False).returncode == 1
    pattern = r"^shmbus_unclean_leader_elections_total (\d+)"
    counts = [re.findall(pattern, web.get(each, "/metrics").text, re.M) for each in brokers]
    assert sorted(counts) == [["0"], ["0"], ["1"]], counts


@pytest.mark.step
def test_only_replica():
    """A loss on the only replica is reported although another is added.

    The partition gets a second replica before busd opens the log."""
    create("only", b)
    stop(b)
    truncate(b, "only")
    start_move("only", b, c)
    b.start()
    expect("all", "only")
    brokers.wait_isr("only", [b, c])
    assert read("only") == ["kept"]


@pytest.mark.root
@pytest.mark.step
def test_hidden_topic():
    """The report hides a topic from other users."""
    a.busctl("topic", "alter", "only", "-c", "access.read=self", "-c", "access.write=self")
    command = a.program("busctl"), "--socket", a.socket, "health"
    text = a.run(*command, preexec=harness.drop_root).stdout
    assert "all-0" in text and "only-0" not in text, text


@pytest.mark.step
def test_duration():
    """The report outlasts a restart, and ends after a day or with its file."""
    a.kill()
    a.start()
    brokers.wait_healthy()
    expect("all", "only")
    a.busctl("topic", "delete", "--yes", "only")
    expect("all")
    path = a.data / "meta" / "data-loss"
    stored = list(ROW.iter_unpack(path.read_bytes()[3:-5]))
    time_ms = stored[0][-1]

    def write(*rows):
        packed = [ROW.pack(s[0], *row) for s in stored for row in rows]
        message = struct.pack(">hB", 0, len(packed) + 1) + b"".join(packed) + b"\0"
        path.write_bytes(message + struct.pack(">I", reader.crc32c(message)))

    path.write_bytes(path.read_bytes()[:-1])
    assert report(a) == ""
    too_far = [(0, 0, ms) for ms in (time_ms - DAY_MS, -(2**63), 2**63 - 1)]
    write(*too_far, (-1, 0, time_ms), (1, 0, time_ms), (0, 255, time_ms))
    assert report(a) == ""
    write((0, 0, time_ms - DAY_MS // 2), (0, 0, time_ms - DAY_MS // 3))
    assert report(a).endswith(": all-0 (no complete replica was left to lead it)"), report(a)
    b.busctl("health", "--acknowledge", "--class", "loss", "-t", 60)
    assert not any(map(reported, brokers))
    delete("all")


@pytest.mark.parametrize("how", ["corrupt", "truncated"])
def test_copied_loss(how):
    """The copy of a {how} log reports the loss, as do its readers.

    The only replica has lost offset 1, and then moves to another broker."""
    create(how, b)
    a.busctl("produce", how, stdin="later\n")
    stop(b)
    if how == "corrupt":
        corrupt(cluster_load.segments(b, how, 0)[0], b"last")
    else:
        truncate(b, how)
    b.start()
    a.busctl("produce", how, stdin="new\n")
    if how == "truncated":
        b.wait_problem("missing_records")
    move(how, c)
    assert f"{how}-0 (records were corrupt or missing on all replicas)" in report(c), report(c)
    values = ["kept", "later", "new"] if how == "corrupt" else ["kept", "new"]
    for broker in a, c:
        done = broker.busctl("consume", how, "-e")
        assert done.stdout.split() == values and "offsets 1 to" in done.stderr, done
    assert a.busctl("work", "--print", "-c", len(values), how).stdout.split() == values
    brokers.until(lambda: "before the group had finished them" in c.busd.err(), "the expiry")
    delete(how)


def test_queue_state():
    """A queue that repeats finished jobs is reported.

    All replicas lose more leader epochs than the state of the queue remembers."""
    create("jobs", b)
    for replicas in [c], [b], [c], [b], [c, a]:
        move("jobs", *replicas)
        a.busctl("produce", "jobs", stdin="job\n")
    a.busctl("work", "--print", "-c", 7, "jobs")
    stop(a, b, c)
    for broker in a, c:
        truncate(broker, "jobs")
    for broker in brokers:
        broker.start()
    brokers.wait_healthy()
    assert a.busctl("work", "--print", "-c", 1, "jobs").stdout.split() == ["kept"]
    assert "jobs-0 (a queue has lost its position" in report(a) + report(c)
    delete("jobs")


def test_unwritable_file():
    """A loss is reported although its file cannot be written.

    The report is kept in memory until its file can be written."""
    a.busctl("topic", "create", "volatile", "-r", 1, "-c", "storage.type=memory")
    move("volatile", a)
    a.busctl("produce", "volatile", stdin="lost\n")
    path = a.data / "meta" / "data-loss"
    path.unlink(missing_ok=True)
    path.mkdir()
    with a.paused():  # or busd could notice the deletion halfway, and create new files
        shutil.rmtree(a.memory_partition_dir("volatile"))
    brokers.until(lambda: reported(a) == ["volatile"], "the report")
    path.rmdir()
    assert "volatile-0 (another program has deleted its records" in report(a)
    brokers.until(path.exists, "the file")
    assert re.search(r"^shmbus_data_loss_events_total [1-9]", web.get(a, "/metrics").text, re.M)
