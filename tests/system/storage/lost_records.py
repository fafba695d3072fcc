# SPDX-License-Identifier: Apache-2.0
"""If a replicated partition continues without committed records, health on every broker names it."""

import os
import re
import struct

import cluster
import cluster_load
import harness
import tap
import web

DAY_MS = 24 * 3600 * 1000
ROW = struct.Struct(">16siq")


def reported(broker):
    problems = broker.json("status")[0]["problems"]
    text = "".join(p["message"] for p in problems if p["check"] == "unclean_election")
    return re.findall(r"(\w+)-0", text)


def expect(*topics):
    brokers.until(lambda: all(reported(each) == list(topics) for each in brokers), "the reports")


def start_move(topic, *replicas):
    partitions = [{"PartitionIndex": 0, "Replicas": [broker.node for broker in replicas]}]
    topics = [{"Name": topic, "Partitions": partitions}]
    cluster_load.call(a, "AlterPartitionReassignments", 0, Topics=topics)


def create(topic, *replicas):
    a.busctl("topic", "create", topic, "-r", 1)
    start_move(topic, *replicas)
    brokers.wait_isr(topic, replicas)
    for value in "kept", "last":
        a.busctl("produce", topic, stdin=value + "\n")


def stop(*stopped):
    for broker in stopped:
        assert broker.stop() == 0, broker.busd.tail()


def truncate(broker, topic):
    """Leaves only the first batch."""
    size = len(cluster_load.stored_batches(broker, topic, 0)[0][1])
    os.truncate(cluster_load.segments(broker, topic, 0)[0], size)


def read(topic):
    return a.busctl("consume", topic, "-e").stdout.split()


def all_replicas():
    """The topic "some" keeps one complete replica."""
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


def only_replica():
    """The partition gets a second replica before busd opens the log."""
    create("only", b)
    stop(b)
    truncate(b, "only")
    start_move("only", b, c)
    b.start()
    expect("all", "only")
    brokers.wait_isr("only", [b, c])
    assert read("only") == ["kept"]


def hidden_topic():
    a.busctl("topic", "alter", "only", "-c", "access.read=self", "-c", "access.write=self")
    command = a.program("busctl"), "--socket", a.socket, "health"
    text = a.run(*command, preexec=harness.drop_root).stdout
    assert "all-0" in text and "only-0" not in text, text


def duration():
    a.kill()
    a.start()
    brokers.wait_healthy()
    expect("all", "only")
    a.busctl("topic", "delete", "--yes", "only")
    expect("all")
    path = a.data / "meta" / "unclean-elections"
    topic, _, time_ms = ROW.unpack_from(path.read_bytes())
    rows = [(0, time_ms - DAY_MS), (0, -(2**63)), (0, 2**63 - 1), (-1, time_ms), (1, time_ms)]
    path.write_bytes(b"".join(ROW.pack(topic, *row) for row in rows) + b"torn")
    assert "committed records" not in a.busctl("health", check=False).stdout
    path.write_bytes(ROW.pack(topic, 0, time_ms - DAY_MS // 2))
    assert reported(a) == ["all"]
    path.unlink()
    assert reported(a) == []


with cluster.Cluster(3, settings=web.LISTENER) as brokers:
    a, b, c = brokers
    tap.run("a loss on all replicas is reported, and one that is repaired is not", all_replicas)
    tap.run("a loss on the only replica is reported although another is added", only_replica)
    if os.geteuid() == 0:
        tap.run("the report hides a topic from other users", hidden_topic)
    else:
        tap.skip("the report hides a topic from other users", "needs root")
    tap.run("the report outlasts a restart, and ends after a day or with its file", duration)
tap.done()
