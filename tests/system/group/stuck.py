# SPDX-License-Identifier: Apache-2.0
"""Positions, ages and stuck groups, where the coordinator has no replica of the partition."""

import json
import re
import time

import cluster
import cluster_load
import harness
import programs
import pytest
import web
from group_member import poll_until, subscribed

SETTINGS = {"offsets.topic.num.partitions": 1, "cluster.auto.rebalance": "false"}
HOUR_S = 3600

SCRIPT = """
def take_one(group, fails):
    settings = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    with shmbus.Consumer(settings) as consumer:
        consumer.subscribe(["t"])
        assert consumer.poll(60)
        if fails:
            raise KeyError
"""


@pytest.fixture(scope="module")
def brokers():
    """Broker 1 coordinates all groups, and only broker 2 has t, with five records an hour old."""
    with cluster.Cluster(0, settings=SETTINGS) as shared:
        first = shared.add(web.LISTENER)
        first.busctl("topic", "create", "first")
        first.busctl("produce", "first", stdin="x\n")
        first.busctl("group", "reset", "first", "first", "--to", "end", "--execute")
        shared.add()
        shared.add()
        topic = {"Name": "t", "NumPartitions": -1, "ReplicationFactor": -1}
        topic["Assignments"] = [{"PartitionIndex": 0, "BrokerIds": [2]}]
        response = cluster_load.call(first, "CreateTopics", 5, Topics=[topic], timeoutMs=30000)
        assert response["Topics"][0]["ErrorCode"] == 0, response
        assert shared.leader("t").node == 2 and shared.leader("__consumer_offsets") is first

        line = json.dumps({"value": "x", "timestamp": int(time.time() - HOUR_S) * 1000})
        first.busctl("produce", "-J", "t", stdin=f"{line}\n" * 5)
        yield shared


def row(broker, group):
    (only,) = broker.json("group", "describe", group)[0]["partitions"]
    return only


def ages(broker):
    text = web.get(broker, "/metrics").text
    found = re.findall(
        r'^shmbus_group_oldest_record_age_seconds{group="(\w+)".* (\d+)$', text, re.M
    )
    return {group: int(age) for group, age in found}


def hang(broker, group):
    """Returns a member that has finished three records, and has left with the fourth in hand."""
    broker.busctl("group", "reset", group, "t", "--to", "offset", 1, "--execute")
    member = subscribed(
        broker, f"group.id={group}", "max.poll.records=1", "max.poll.interval.ms=2000"
    )
    poll_until(lambda: member.read[-1:] == [("t", 0, 3)], member)
    harness.until(lambda: row(broker, group)["member"] is None, "the leave")
    return member


def test_position_and_age(brokers):
    """A group shows where its member is, also after that hangs, and its oldest unread record."""
    first, second, _ = brokers
    first.busctl("group", "reset", "done", "t", "--to", "end", "--execute")
    reader = subscribed(second, "group.id=done")
    poll_until(lambda: row(first, "done")["position"] == 5, reader)
    reader.end()
    assert (row(first, "done")["position"], row(first, "done")["oldest_ms"]) == (None, None)

    member = hang(second, "late")
    late = row(first, "late")
    assert (late["committed"], late["position"]) == (1, 3), late
    assert HOUR_S <= late["oldest_ms"] / 1000 < 2 * HOUR_S, late
    assert re.search(r"HOST +POSITION +OLDEST\n", first.busctl("group", "describe", "late").stdout)
    found = ages(first)
    assert found["done"] == 0 and HOUR_S <= found["late"] < 2 * HOUR_S, found

    member.process.kill()
    harness.until(lambda: row(first, "late")["position"] is None, "the end of the position")


@pytest.mark.slow
def test_named(brokers):
    """Health names a hung member, and members that crash before the first commit.

    A job that never commits is not named, whether it reads all records or only new ones. Nor is a
    partition in which a program that closes has nothing in hand."""
    first, second, _ = brokers
    hung = hang(second, "hung")

    def run(group, reset, is_finished):
        member = subscribed(second, f"group.id={group}", f"auto.offset.reset={reset}")
        poll_until(lambda: member.owned and is_finished(member), member)
        return member

    def restart_all():
        run("crash", "earliest", lambda member: member.read).process.kill()
        run("new", "latest", lambda member: True).process.kill()
        job = run("job", "earliest", lambda member: len(member.read) == 5)
        job.do("poll 1000")
        job.end()

        # This one fails in the topic first, and never gets to t.
        member = subscribed(
            second, "group.id=fails", "auto.offset.reset=earliest", topics="first t"
        )
        poll_until(lambda: len(member.owned) == 2, member)
        member.do("pause t 0")
        member.do("seek first 0 0")
        member.read.clear()
        poll_until(lambda: member.read, member)
        member.do("seek first 0 0")  # as a binding does after an exception
        member.end()
        return len(re.findall("(hung|crash|fails) in", first.problem("stuck_groups"))) == 3

    harness.until(restart_all, "three groups", seconds=2 * harness.TIMEOUT_S)
    restart_all()
    message = first.problem("stuck_groups")
    named = sorted(re.findall(r"(\w+) in (\w+):0 at offset (\d+)", message))
    assert named == [("crash", "t", "0"), ("fails", "first", "0"), ("hung", "t", "3")], message
    assert not message.endswith(" more"), message
    assert f"pid {hung.process.pid}" in message, message

    for group, topic in ("hung", "t"), ("crash", "t"), ("fails", "first"):
        harness.until(lambda: not first.json("group", "describe", group)[0]["member_count"], group)
        first.busctl("group", "reset", group, topic, "--to", "end", "--execute")
    first.wait_problem("stuck_groups", present=False)


@pytest.mark.slow
@programs.with_programs
def test_never_commits(brokers):
    """Of the programs that start often and never commit, health names only the one that fails."""
    first, second, _ = brokers
    script = programs.Program(second, 0)
    script.run(f"exec({SCRIPT!r})")

    def read_all(group):
        settings = f"group.id={group}", "auto.offset.reset=earliest", "session.timeout.ms=6000"
        member = subscribed(second, *settings)
        poll_until(lambda: len(member.read) == 5, member)
        return member

    def heartbeats():
        return web.count_requests(first, "ConsumerGroupHeartbeat")

    def restart_all():
        read_all("peek").end()
        script.run("take_one('script', fails=False)")

        # The first heartbeats that end may have been sent before the last poll.
        cache = read_all("cache")
        cache.do("poll 10")
        enough = heartbeats() + 3
        poll_until(lambda: heartbeats() >= enough, cache)
        cache.process.kill()

        script.begin("take_one('raises', fails=True)")
        assert "KeyError" in script.result()[1]
        return first.problem("stuck_groups")

    harness.until(restart_all, "a group", seconds=2 * harness.TIMEOUT_S)
    message = restart_all()
    assert re.findall(r"(\w+) in t:0", message) == ["raises"], message

    first.busctl("group", "reset", "raises", "t", "--to", "end", "--execute")
    first.wait_problem("stuck_groups", present=False)


def test_silent_leader(brokers):
    """A scrape omits the age if the leader does not respond."""
    first, second, _ = brokers
    first.busctl("group", "reset", "waits", "t", "--to", "beginning", "--execute")
    assert "waits" in ages(first)
    with second.paused():
        found = ages(first)
    assert "first" in found and "waits" not in found, found
