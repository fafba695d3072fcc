# SPDX-License-Identifier: Apache-2.0
"""Tests the health checks and the list of clients in a cluster."""

import json
import re
import subprocess

import cluster
import harness
import pytest
import web
from group_member import Member, poll_until

SETTINGS = {**web.LISTENER, "cluster.auto.rebalance": "false"}
OF_THE_MACHINE = ("disk_space", "shared_memory")


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def problems(broker):
    result = json.loads(broker.busctl("health", "-J", check=False).stdout)
    return {p["check"]: p for p in result["problems"] if p["check"] not in OF_THE_MACHINE}


def expect(broker, **severities):
    """Waits for exactly these problems, and returns their messages."""

    def matching():
        found = problems(broker)
        return [found] if {c: p["severity"] for c, p in found.items()} == severities else None

    found = harness.until(matching, f"{severities}", detail=lambda: str(problems(broker)))[0]
    return {check: problem["message"] for check, problem in found.items()}


def expect_ready(broker, status, text):
    def matches():
        response = web.get(broker, "/readyz")
        return response.status == status and text in response.text

    harness.until(matches, f"/readyz to say {text}")


def test_clients_of_other_brokers(brokers):
    """Clients are listed once, through any broker."""
    first, origin, third = brokers
    third.busctl("topic", "create", "far", "-r", 1)
    origin.busctl("topic", "alter", "far", "-c", "retention.ms=3600000")  # waits for the metadata
    writer = origin.worker("script", "far", 1, 0, stdin=subprocess.PIPE)
    writer.popen.stdin.write(b"1 - 78\n" * 7 + b"\n")
    writer.popen.stdin.flush()
    harness.until(lambda: third.partitions("far")[0]["end_offset"] == 7, "the records")
    reader = Member(origin)
    reader.do("assign far 0 2")
    reason = "the local broker does not lead the partition: run the program on the leader's host"
    writes = "far", "write", "busd", 1, None, None, None, reason
    reads = "far", "read", "busd", 1, 5, 0, 0, None
    expected = {
        writer.popen.pid: (origin.node, "worker", [writes]),
        reader.process.popen.pid: (origin.node, "member", [reads]),
    }

    def listed():
        found = [c for c in first.json("client", "list") if c["pid"] in expected]
        return len(found) == 2 and {
            c["pid"]: (c["broker"], c["command"], [tuple(t.values()) for t in c["topics"]])
            for c in found
        }

    harness.until(lambda: listed() == expected, "both clients", detail=lambda: str(listed()))
    writer.kill()
    reader.process.kill()
    first.busctl("topic", "delete", "far", "--yes")


@pytest.mark.parametrize("source", ["replica", "mirror", "fetch"])
def test_lag_of_current_reader(brokers, source):
    """Records that arrive after a reader's report are no lag, unless it has stopped reading."""
    leader, topic = brokers.node(1), f"sensor-{source}"
    host = leader if source == "replica" else brokers.node(2)
    leader.busctl("topic", "create", topic, "-r", 1, "--memory", "4m")
    host.busctl("topic", "alter", topic, "-c", "retention.ms=3600000")  # waits for the metadata
    reader = Member(host, *(["isolation.level=read_durable"] if source == "fetch" else []))
    reader.do(f"assign {topic} 0 0")

    def shows(lag):
        (client,) = [c for c in host.json("client", "list") if c["pid"] == reader.process.pid]
        path = "busd" if source == "fetch" else "direct"
        return [(use["path"], use["lag"]) for use in client["topics"]] == [(path, lag)]

    def is_current_despite_new_record():
        leader.busctl("produce", topic, stdin="x\n")
        is_current = shows(0)
        end = leader.partitions(topic)[0]["end_offset"]
        poll_until(lambda: len(reader.read) == end, reader)
        return is_current

    harness.until(is_current_despite_new_record, "a reader without lag")
    leader.busctl("produce", topic, stdin="x\n" * 5)
    harness.until(lambda: shows(5), "the lag of a reader that has stopped")
    reader.process.kill()
    leader.busctl("topic", "delete", topic, "--yes")


def test_brokers_fail(brokers):
    """Brokers fail, and return."""
    first, second, third = brokers
    first.busctl("topic", "create", "safe", "-r", 3, "-c", "min.insync.replicas=2")
    brokers.wait_healthy()
    expect(first)
    expect_ready(first, 200, "ready")
    third.kill()
    found = expect(first, broker_down="warning", under_replicated="warning")
    assert f"broker {third.node} (" in found["broker_down"], found
    assert "safe-0" in found["under_replicated"], found
    expect_ready(first, 200, "ready")
    third.start()
    brokers.wait_healthy()
    expect(first)

    third.busctl("topic", "create", "single", "-r", 1)  # on that broker
    first.busctl("topic", "alter", "safe", "-c", "min.insync.replicas=3")
    third.kill()
    critical = {"offline_partitions": "critical", "under_replicated": "critical"}
    found = expect(first, broker_down="warning", **critical)
    assert "single-0" in found["offline_partitions"], found
    assert re.search("min.insync.replicas: [^;]*safe-0", found["under_replicated"]), found

    second.kill()
    found = expect(first, quorum="critical", broker_down="warning", **critical)
    assert "1 of 3 voters" in found["quorum"], found
    done = first.busctl("health", check=False)
    assert done.returncode == 2 and done.stdout.startswith("SHMBUS CRITICAL: no quorum"), done
    expect_ready(first, 503, "quorum")
    assert [web.get(first, path).status for path in ("/healthz", "/livez")] == [503, 200]
    assert len(first.json("client", "list")) >= 1

    second.start()
    third.start()
    expect(first)
    expect_ready(first, 200, "ready")
