# SPDX-License-Identifier: Apache-2.0
"""Tests offset commits step by step with scripted consumers: synchronous, asynchronous and
automatic."""

import signal
import time

import wire_member
import harness
from group_member import (
    Member,
    send,
    poll_until,
    start_bus,
    subscribed,
    create_topic,
    poll_until_error,
    poll_until_event,
)

LONG_MS = 30000


def test_commits():
    """Sync, async and explicit commits; the next member resumes there."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=10)
        one = subscribed(bus)
        poll_until(lambda: len(one.read) == 10, one)
        assert one.offset("committed t 0") == -1
        one.do("commit t 0 3")
        assert one.offset("committed t 0") == 3
        one.do("async t 0 4")
        one.do("async t 0 5")
        one.do("async")
        poll_until_event(one, "stored 1")
        poll_until(lambda: len([t for t in one.events if t.startswith("stored")]) == 3, one)
        assert one.offset("committed t 0") == 10
        one.do("async")  # unchanged offsets are committed too, so that they do not expire
        poll_until(lambda: len([t for t in one.events if t == "stored 1 NONE"]) == 4, one)
        one.do("commit")
        one.do("commit t 0 7")
        one.end()
        two = subscribed(bus)
        poll_until(lambda: len(two.read) == 3, two)
        assert two.events == ["assigned t 0 7"], two.events
        assert [offset for _, _, offset in two.read] == [7, 8, 9]
        two.do("unsubscribe")
        assert two.events == ["assigned t 0 7", "revoked t 0 10"]
        assert two.offset("committed t 0") == 7
        two.end()


def test_negative_offset_commit():
    """A negative offset counts as no commit.

    Some other clients commit -2 to mean "from the beginning". It reads as no committed
    offset."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=3)
        assert wire_member.Member(bus, "other").commit(-2) == 0
        one = subscribed(bus)
        assert one.offset("committed t 0") == -1
        poll_until(lambda: len(one.read) == 3, one)
        one.end()


def test_later_commit_wins():
    """A completed asynchronous commit is not mistaken for the current offset after a later
    commit."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        one = Member(bus)
        one.do("assign t 0 0")
        poll_until(lambda: len(one.read) == 5, one)
        one.do("async")
        one.do("seek t 0 2")
        one.do("commit")
        poll_until(lambda: len(one.read) == 8, one)
        assert one.offset("committed t 0") == 2
        one.do("commit")
        assert one.offset("committed t 0") == 5


def test_commit_of_lower_offset():
    """A commit of a lower offset is stored.

    A position is committed again after an asynchronous commit has overwritten it in busd."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, partitions=2, records=5)
        one = Member(bus)
        one.do("assign t 0 2")
        one.do("commit")
        one.do("async t 0 5")
        one.do("commit t 1 0")
        poll_until_event(one, "stored 1")
        one.do("seek t 0 2")
        one.do("commit")
        assert one.offset("committed t 0") == 2


def test_automatic_commit_of_lower_offset():
    """An automatic commit of a lower offset is stored.

    The response to one commit arrives while a later commit is still in flight."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        one = subscribed(bus, "enable.auto.commit=true", "auto.commit.interval.ms=1000000")
        poll_until(lambda: len(one.read) == 5, one)
        watcher = Member(bus)
        one.do("async t 0 2")
        harness.until(lambda: watcher.offset("committed t 0") == 2, "the first commit")
        bus.busd.signal(signal.SIGSTOP)
        one.do("async t 0 5")
        one.do("poll 0")
        one.do("seek t 0 2")
        one.send("close")
        bus.busd.signal(signal.SIGCONT)
        one.receive()
        assert watcher.offset("committed t 0") == 2


def test_polls_after_unsubscribe_wait():
    """Poll blocks again after unsubscribe.

    A commit response that arrives during unsubscribe does not make later polls return early."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        one = subscribed(bus)
        poll_until(lambda: len(one.read) == 5, one)
        one.do("async")
        one.do("unsubscribe")
        one.do("assign t 0 5")
        start = time.monotonic()
        one.do("poll 200")
        assert time.monotonic() - start >= 0.2


def test_close_completes_commits():
    """Close reports the commits in flight."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        one = subscribed(bus)
        poll_until(lambda: len(one.read) == 5, one)
        bus.busd.signal(signal.SIGSTOP)
        bus.busd.wait_stopped()
        for offset in range(1, 4):
            one.do(f"async t 0 {offset}")
        bus.busd.signal(signal.SIGCONT)
        lines = one.do("close")
        assert [line.strip() for line in lines] == ["revoked t 0 5"] + ["stored 1 NONE"] * 3, lines


def test_automatic_commits():
    """Automatic commits happen between polls, during a poll and on close."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        one = subscribed(bus, "enable.auto.commit=true", "auto.commit.interval.ms=50")
        poll_until(lambda: one.offset("committed t 0") == 5, one)
        one.process.kill()
        # Only the commit timer can wake this poll: the session timeout is far away.
        blocked = subscribed(
            bus, "enable.auto.commit=true", "auto.commit.interval.ms=3000", "group.id=w",
            "session.timeout.ms=1800000",
        )  # fmt: skip
        poll_until(lambda: len(blocked.read) == 5, blocked)
        blocked.send("poll 100000")
        watcher = Member(bus, "group.id=w")
        harness.until(
            lambda: watcher.offset("committed t 0") == 5, "a commit during a blocked poll"
        )
        blocked.process.kill()
        infrequent = "enable.auto.commit=true", "auto.commit.interval.ms=1000000", "group.id=h"
        two, watcher = subscribed(bus, *infrequent), Member(bus, "group.id=h")
        poll_until(lambda: len(two.read) == 5, two)
        assert watcher.offset("committed t 0") == -1
        two.end()
        assert watcher.offset("committed t 0") == 5


def test_wakeup():
    """bus_consumer_wakeup() ends a poll even if the poll is about to commit automatically."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus)
        one = subscribed(bus, "enable.auto.commit=true", "auto.commit.interval.ms=1")
        poll_until(lambda: one.owned, one)
        for _ in range(50):  # short rounds, so that only a hang exceeds the timeout
            one.do("wake 1000")


def test_commits_without_a_subscription():
    """Commits with manual assignment."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=5)
        standalone = Member(bus)
        standalone.do("assign t 0 2")
        standalone.do("poll 1000")
        standalone.do("commit")
        assert standalone.offset("committed t 0") == 5
        standalone.do("async t 0 3")
        poll_until(lambda: standalone.events == ["stored 1 NONE"], standalone)
        assert standalone.offset("committed t 0") == 3
        member = subscribed(bus)
        poll_until(lambda: member.owned, member)
        standalone.expect_error("commit t 0 4", "UNKNOWN_MEMBER_ID", "group g")
        standalone.do("async t 0 4")
        poll_until(lambda: len(standalone.events) == 2, standalone)
        assert standalone.events[1].startswith("stored 1 UNKNOWN_MEMBER_ID "), standalone.events
        assert member.offset("committed t 0") == 3
        standalone.do("async")
        lines = standalone.do("close")
        assert lines and lines[-1].startswith("stored 1 UNKNOWN_MEMBER_ID "), lines
        groupless = Member(bus, "group.id=")
        for command in ("commit", "async", "commit t 0 1", "committed t 0", "subscribe t"):
            groupless.expect_error(command, "INVALID_GROUP_ID", "group.id")


def test_automatic_commits_without_a_subscription():
    """Automatic commits with manual assignment."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, partitions=2, records=5)
        send(bus, "t", 3, partition=1)
        blocked = Member(bus, "enable.auto.commit=true", "auto.commit.interval.ms=50")
        watcher = Member(bus)
        blocked.do("assign t 0 2")
        poll_until(lambda: len(blocked.read) == 3, blocked)
        blocked.send("poll 100000")
        harness.until(
            lambda: watcher.offset("committed t 0") == 5, "a commit during a blocked poll"
        )
        blocked.process.kill()
        infrequent = Member(bus, "enable.auto.commit=true", "auto.commit.interval.ms=1000000")
        infrequent.do("assign t 1 0")
        poll_until(lambda: len(infrequent.read) == 3, infrequent)
        assert watcher.offset("committed t 1") == -1
        infrequent.do("assign t 0 1")
        assert watcher.offset("committed t 1") == 3
        infrequent.end()
        assert watcher.offset("committed t 0") == 1


def test_automatic_commits_of_unchanged_offsets():
    """Automatic commits include unchanged offsets.

    In a group without members each offset expires separately, so unchanged ones are
    recommitted."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=3)
        one = Member(bus, "enable.auto.commit=true", "auto.commit.interval.ms=50")
        one.do("assign t 0 0")
        for _ in range(2):
            harness.until(
                lambda: one.do("poll 60") is not None and one.offset("committed t 0") == 3,
                "a commit",
            )
            bus.busctl("group", "delete-offsets", "--yes", "g", "t")
        one.do("close")
        assert Member(bus).offset("committed t 0") == 3


def pause_across_restart(bus):
    """Returns a consumer that read 3 records and was then paused across a restart of busd."""
    start_bus(bus)
    create_topic(bus, records=3)
    one = Member(bus, "enable.auto.commit=true", "auto.commit.interval.ms=50")
    one.do("assign t 0 0")
    poll_until(lambda: one.offset("committed t 0") == 3, one)
    one.do("pause t 0")
    assert bus.stop() == 0
    bus.remove_shared_memory()
    start_bus(bus)
    return one


def test_assigned_topic_recreated():
    """Nothing is committed for a recreated topic.

    The deletion is marked on a newer control page than the one that the consumer has mapped."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=3)
        one = Member(bus)
        one.do("assign t 0 0")
        idle = Member(bus, "enable.auto.commit=true")
        idle.do("assign t 0 3")
        idle.do("commit")
        poll_until(lambda: len(one.read) == 3, one)
        assert bus.stop() == 0
        bus.remove_shared_memory()
        start_bus(bus)
        bus.busctl("topic", "delete", "--yes", "t")
        create_topic(bus, records=4)
        poll_until_error(one, "UNKNOWN_TOPIC_OR_PARTITION", "recreated")
        one.do("commit")
        idle.end()
        assert one.offset("committed t 0") == -1


def test_automatic_commits_while_paused():
    """Automatic commits include a partition paused across a restart."""
    with harness.Bus() as bus:
        one = pause_across_restart(bus)
        send(bus, "t", 2)
        bus.busctl("group", "delete-offsets", "--yes", "g", "t")
        poll_until(lambda: one.offset("committed t 0") == 3, one)
        assert len(one.read) == 3
        one.do("resume t 0")
        poll_until(lambda: len(one.read) == 5, one)
        assert [offset for _, _, offset in one.read] == [0, 1, 2, 3, 4]


def test_paused_topic_recreated():
    """Nothing is committed for a paused topic that was recreated."""
    with harness.Bus() as bus:
        one = pause_across_restart(bus)
        bus.busctl("topic", "delete", "--yes", "t")
        create_topic(bus, records=4)
        # This commit always fails. Its error shows when the consumer has noticed the deletion.
        poll_until(lambda: "was deleted" in one.request("commit t 0 -5")[-1], one)
        one.do("commit")
        assert one.offset("committed t 0") == -1
        one.do("resume t 0")
        poll_until_error(one, "UNKNOWN_TOPIC_OR_PARTITION", "recreated")


def test_automatic_commits_with_event_loop():
    """Automatic commits with an event loop.

    Without a subscription there is no member thread, but the fd must still signal a due
    commit."""
    with harness.Bus() as bus:
        start_bus(bus)
        create_topic(bus, records=3)
        one = Member(bus, "enable.auto.commit=true", "auto.commit.interval.ms=1000")
        one.do("assign t 0 0")
        while one.offset("committed t 0") != 3:
            assert one.do(f"wait {LONG_MS}") == ["readable"]
            while one.do("poll 0"):
                pass
