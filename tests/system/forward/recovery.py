# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward continues, or reports why it cannot, when a log or a position changes under it."""

import json
import signal
import time

import forwarding
import harness
import pytest
import wire_member
from forwarding import ONCE, REFRESH, create, expect, noise, send

pytestmark = forwarding.NEEDS


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_shared_name(direction):
    """{direction}: two links with one name are reported."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "other")
        send(source, "t", "a")
        link.forward(direction, "t")
        expect(target, "t", "a")
        link.forward(direction, "t").wait_for_line("another forwarder runs this link")
        second = link.forward(direction, "other")
        link.wait_health("link_stuck", "its own --name")
        assert second.stop() == 0
        link.edge.wait_problem("link_stuck", present=False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_skipped_record_is_newest(direction):
    """{direction}: a skipped record stays skipped."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "-c", "cleanup.policy=compact")

        def run_until(expected):
            forwarder = link.forward(direction, "t")
            expect(target, "t", expected)
            group = harness.until(lambda: source.json("group", "list"), "a group")[0]["group"]
            assert forwarder.stop() == 0
            return group

        send(source, "t", "a", "--key", "first")
        group = run_until("a")
        odd = {"key": "odd", "value": "X", "timestamp": int(time.time() + 1800) * 1000}
        send(source, "t", [json.dumps(odd)], "-J")
        source.busctl("group", "reset", group, "t", "--to", "end", "--execute")
        send(source, "t", "b", "--key", "last")
        run_until("ab")
        send(source, "t", "c", "--key", "last")
        source.busctl("topic", "compact", "t")
        run_until("abc")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_corrupt_record(direction):
    """{direction}: a corrupt record is reported."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "other")
        for value in "a", "corrupt", "c":
            send(source, "t", [value])
        source.stop()
        with open(next(source.data.glob("topics/t-0/0*.log")), "r+b") as file:
            file.seek(file.read().index(b"corrupt"))
            file.write(b"C")
        source.start()
        forwarder = link.forward(direction, "t", "other")
        link.wait_health("link_stuck", "t-0 waits at offset 1: cannot read")
        send(source, "other", "x")
        expect(target, "other", "x")
        assert "other-0 waits" not in forwarder.err()
        expect(target, "t", "a")
        source.busctl("topic", "delete-records", "--yes", "t:0", "--before", "offset", 2)
        expect(target, "t", "ac")
        source.busctl("topic", "delete", "t")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_unseen(direction):
    """{direction}: a topic is recreated between two refreshes.

    The forwarder never finds the topic missing, and the new log ends where the old one did."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "a")
        forwarder = link.forward(direction, "t", properties=REFRESH)
        expect(target, "t", "a")
        forwarder.signal(signal.SIGSTOP)
        source.busctl("topic", "delete", "t")
        create(source, "t")
        send(source, "t", "b")
        forwarder.signal(signal.SIGCONT)
        expect(target, "t", "ab")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_deleted_while_stuck(direction):
    """{direction}: a record that waits is deleted with its topic."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        create(target, "t", "-c", "max.message.bytes=1000")
        send(source, "t", [noise(4000)])
        link.forward(direction, "^t", properties=REFRESH)
        link.wait_health("link_stuck", "t-0 waits at offset 0")
        source.busctl("topic", "delete", "t")
        link.wait_health("link_records_skipped", "t-0 has 1 skipped")
        link.edge.wait_problem("link_stuck", present=False)


def test_deleted_during_attempt():
    """A topic is deleted while its record is being rejected."""
    with forwarding.link() as link:
        create(link.edge, "t")
        create(link.center, "t", "-c", "max.message.bytes=1000")
        send(link.edge, "t", "a")
        forwarder = link.forward("--to", "^t", properties=REFRESH)
        link.wait_lag(t=0)
        link.center.busd.signal(signal.SIGSTOP)
        try:
            send(link.edge, "t", [noise(4000)])
            link.wait_lag(t=1)
            link.edge.busctl("topic", "delete", "t")
            forwarder.wait_for_line("t-0 may have lost unread records")
        finally:
            link.center.busd.signal(signal.SIGCONT)
        link.wait_health("link_records_skipped", "t-0 has 1 skipped")
        link.edge.wait_problem("link_stuck", present=False)


def test_doubt_of_deleted_partition():
    """The transaction of a deleted partition delays no other."""
    with forwarding.link() as link:
        create(link.edge, "t", "-p", 2)
        create(link.center, "t")
        send(link.edge, "t", "a", "-p", 1)
        forwarder = link.forward("--to", ONCE, "t")
        expect(link.center, "t", "a")
        assert forwarder.stop() == 0
        # This is what a crash during the commit leaves.
        forwarding.restore_doubt(link.edge, "t-1")
        link.edge.busctl("topic", "delete", "t")
        create(link.edge, "t")
        send(link.edge, "t", "b")
        link.forward("--to", ONCE, "t")
        expect(link.center, "t", "ab")


def test_largest_reset():
    """No offset of the remote group makes a position invalid."""
    with forwarding.link() as link:
        create(link.center, "t")
        send(link.center, "t", "a")
        forwarder = link.forward("--from", "t", properties={"group.id": "g"})
        link.wait_remote_offset(1)
        assert forwarder.stop() == 0
        assert wire_member.Member(link.center, "operator").commit(2**63 - 1, "") == 0
        forwarder = link.forward("--from", "t", properties={"group.id": "g"})
        link.wait_remote_offset(1)
        assert forwarder.stop() == 0
        send(link.center, "t", "b")
        link.forward("--from", "t")
        expect(link.edge, "t", "ab")


def test_reset_in_unreadable_group():
    """A reset that cannot be read at the start is kept.

    The group becomes readable only after the start, and before the next refresh."""
    with forwarding.link() as link:
        create(link.center, "t")
        create(link.edge, "t", "-c", "max.message.bytes=1000")
        send(link.center, "t", "a")
        forwarder = link.forward("--from", "t", properties={"group.id": "g"})
        link.wait_remote_offset(1)
        assert forwarder.stop() == 0

        send(link.center, "t", [noise(4000), "b"])
        link.center.busctl("group", "reset", "g", "t", "--to", "offset", 2, "--execute")
        link.center.busctl("acl", "add", "-x", "site", "--deny", "-g", "g", "-o", "all")
        forwarder = link.forward("--from", "t", properties={"group.id": "g"})
        forwarder.wait_for_line("t-0 waits at offset 1")
        link.center.busctl("acl", "remove", "--deny", "-y", "-g", "g")
        expect(link.edge, "t", "ab")
        link.wait_remote_offset(3)
