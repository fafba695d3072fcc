# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward with its default timeouts, and faults that take a minute or more to show."""

import re
import signal

import cluster
import forwarding
import harness
import pytest
from forwarding import create, expect, send

pytestmark = [*forwarding.NEEDS, pytest.mark.slow]


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_failed_broker(way):
    """{way}: a failed broker stops only its partitions.

    Both ends are clusters. One broker of each hangs, and has the only replica of a topic."""
    direction, *mode = way.split()
    common = {"listeners": "127.0.0.1:0", "offsets.topic.num.partitions": 1}
    with cluster.Cluster(3, settings=common) as edge, cluster.Cluster(3, settings=common) as hub:
        sources, targets = (edge, hub) if direction == "--to" else (hub, edge)
        source, target, topics = sources.node(1), targets.node(1), ("free", "unread", "unwritten")
        for brokers, bad in (sources, "unread"), (targets, "unwritten"):
            for topic in topics:
                brokers.node(3 if topic == bad else 1).busctl("topic", "create", topic, "-r", 1)
        command = forwarding.PROGRAM, direction, f"127.0.0.1:{hub.node(1).kafka()[0][1]}", *mode
        command += ("--socket", edge.node(1).socket, *topics)
        forwarder = edge.node(1).spawn(command, "forward")

        def pass_records(expected, *names):
            for topic in names:
                send(source, topic, expected[-1])
                expect(target, topic, expected, repeats=direction == "--to" and not mode)

        try:
            pass_records("a", *topics)
            for brokers in sources, targets:
                brokers.node(3).busd.signal(signal.SIGSTOP)
            send(source, "unwritten", "b")
            pass_records("ab", "free")
            for topic in "unread", "unwritten":
                forwarder.wait_for_line(f"{topic}-0 waits", 180)
            pass_records("abc", "free")
            assert not re.search("free.* waits", forwarder.err())
            for brokers in sources, targets:
                brokers.node(3).busd.signal(signal.SIGCONT)
            forwarder.wait_for_line("unwritten-0 continues", 180)
            pass_records("abc", "unwritten")
            pass_records("ab", "unread")
        finally:
            print("# " + forwarder.err().replace("\n", "\n# "))


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_search_for_a_leader(way):
    """{way}: the search for a leader is no progress.

    A client requests metadata all the time, which a long name makes look like a transfer."""
    direction, *mode = way.split()
    common, topic = {"listeners": "127.0.0.1:0", "offsets.topic.num.partitions": 1}, "t" * 240
    with cluster.Cluster(3, settings=common) as targets, harness.Bus(settings=common) as source:
        source.start()
        target = targets.node(1)
        edge, hub = (source, target) if direction == "--to" else (target, source)
        source.busctl("topic", "create", topic)
        targets.node(3).busctl("topic", "create", topic, "-r", 1)
        command = forwarding.PROGRAM, direction, f"127.0.0.1:{hub.kafka()[0][1]}", *mode
        forwarder = edge.spawn((*command, "--socket", edge.socket, topic), "forward")
        send(source, topic, "a")
        expect(target, topic, "a")
        targets.node(3).kill()
        send(source, topic, ["b" * 900000])
        # The broker may have died before it acknowledged the first record.
        forwarder.wait_for_line("t-0 waits at offset [01]:")


def test_outlasts_the_offsets():
    """The status of a stopped link does not expire."""
    with forwarding.link(start=False) as link:
        link.edge.settings["offsets.retention.minutes"] = 1
        link.edge.settings["offsets.retention.check.interval.ms"] = 1000
        link.edge.start()
        create(link.edge, "t")
        forwarder = link.forward("--to", "--max-outage", 0, "t")
        link.edge.wait_problem("link_down")
        assert forwarder.stop() == 0
        link.edge.busctl("topic", "alter", "t", "-c", "retention.ms=1000")
        link.edge.busctl("group", "reset", "later", "t", "--to", "end", "--execute")
        harness.until(lambda: len(link.edge.json("group", "list")) < 2, "an expiration", 180)
        link.wait_health("link_stopped", forwarding.GROUP)
