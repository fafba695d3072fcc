# SPDX-License-Identifier: Apache-2.0
"""Tests group membership step by step with scripted consumers: timeouts, static members, topic
changes and errors."""

import contextlib
import os
import pathlib
import signal
import socket
import struct

import wire_member
import harness
import tap
from group_member import Member, send, settle, started, subscribed, topic, until_refused, until_told

LONG_MS = 30000
# For tests that wait for a session to expire. Longer than scheduling delays on a busy machine.
BRIEF_MS = 2000
BRIEF = f"session.timeout.ms={BRIEF_MS}"

# ---- timeouts -----------------------------------------------------------------------------------


def no_poll():
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2)
        lazy = subscribed(bus, "max.poll.interval.ms=1000")
        settle(lambda: lazy.partitions() == [0, 1], lazy)
        busy = subscribed(bus)
        settle(lambda: lazy.partitions() and busy.partitions(), lazy, busy)
        settle(lambda: busy.partitions() == [0, 1], busy)
        lazy.refused(f"commit t {lazy.partitions()[0]} 0", "UNKNOWN_MEMBER_ID", "bus_poll")
        until_told(lazy, "lost")
        settle(lambda: lazy.partitions() and busy.partitions(), lazy, busy)
        # Time spent blocked in a poll does not count against max.poll.interval.ms.
        generation = lazy.generation()
        lazy.do("poll 2500")
        assert lazy.generation() == generation
        assert busy.generation() == generation


def callback_hangs(word):
    """Time in a callback counts against max.poll.interval.ms, although it is inside a poll."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus)
        one = subscribed(bus, f"max.poll.interval.ms={BRIEF_MS}")
        if word == "stored":
            settle(lambda: one.owned, one)
            one.do("async t 0 0")
        one.do("hang")
        one.tell("poll 100000")
        one.process.until(lambda p: p.count("hangs"), "the callback")
        send(bus, "t", 1)
        harness.until(lambda: bus.json("group", "describe", "g")[0]["state"] == "Empty", "the member to leave")
        one.process.popen.stdin.write(b"\n")
        one.process.popen.stdin.flush()
        words = [line.split()[0] for line in one.answer()]
        assert words == [word, "hangs", "lost", "assigned", "read", "="], words


def session():
    """If busd stops responding, the member loses its partitions on its own and later regains
    them."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        bus.busd.signal(signal.SIGSTOP)
        bus.busd.stopped()
        until_told(one, "lost")
        assert one.owned == {}
        bus.busd.signal(signal.SIGCONT)
        settle(lambda: one.owned, one)
        assert one.told == ["assigned t 0 0", "lost t 0 5", "assigned t 0 0"], one.told


def stopped_member(command):
    """Runs `command` right after the member's session expired, before the member can know."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        one.process.signal(signal.SIGSTOP)
        one.process.stopped()
        heir = subscribed(bus)
        settle(lambda: heir.owned, heir)
        heir.do("commit t 0 4")
        send(bus, "t", 1)
        one.tell(command)
        one.process.signal(signal.SIGCONT)
        lines = one.answer()
        if command.startswith("commit"):
            assert lines[-1].startswith(("= UNKNOWN_MEMBER_ID", "= ILLEGAL_GENERATION")), lines
        assert len(one.read) == 5, lines
        until_told(one, "lost")
        assert heir.offset("committed t 0") == 4


def lost_end():
    """If a reboot loses the log's tail, a commit past the new end must not skip later records."""
    if not harness.has_mounts():
        raise tap.Skip("cannot create a mount namespace")
    with harness.Bus() as bus:
        started(bus)
        bus.busctl("topic", "create", "t", "-c", "flush.on.ack=false")
        send(bus, "t", 2)
        log = bus.partition_folder("t") / f"{0:020d}.log"
        kept = log.read_bytes().rstrip(b"\0")
        send(bus, "t", 3)
        one = subscribed(bus)
        settle(lambda: len(one.read) == 5, one)
        one.do("commit")
        one.end()
        bus.kill()
        log.write_bytes(kept.ljust(log.stat().st_size, b"\0"))
        bus.forget_shared_memory()
        bus.start(preexec=harness.other_boot(bus.folder))
        send(bus, "t", 7)
        two = subscribed(bus)
        assert two.offset("committed t 0") == 2
        settle(lambda: len(two.read) == 7, two)
        two.end()


def stopped_in_poll():
    """The member resumes inside a poll, with new records that now belong to its successor."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        one.tell("poll 60000")
        call = pathlib.Path(f"/proc/{one.process.pid}/syscall")  # 0: read() of the next command
        harness.until(lambda: call.read_text().split()[0] not in ("0", "running"), "the poll to block")
        one.process.signal(signal.SIGSTOP)
        one.process.stopped()
        heir = subscribed(bus)
        settle(lambda: heir.owned, heir)
        send(bus, "t", 1)
        heir.do("commit t 0 2")
        one.process.signal(signal.SIGCONT)
        heir.end()  # the poll returns once the member owns the partition again
        lines = one.answer()
        assert lines[:3] == ["lost t 0 5", "assigned t 0 2", "read t 0 2"], lines


def stopped_in_join(strategy="cooperative-sticky"):
    """A member keeps its partitions while its JoinGroup is pending, unless it is stopped for the
    whole rebalance."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2, records=5)
        settings = [f"partition.assignment.strategy={strategy}"]
        one = subscribed(bus, BRIEF, *settings)
        silent = subscribed(bus, f"session.timeout.ms={3 * BRIEF_MS}", *settings)
        settle(lambda: one.partitions() and silent.partitions() and len(one.read) + len(silent.read) == 5, one, silent)
        (kept,), read = one.partitions(), len(one.read)
        silent.process.signal(signal.SIGSTOP)
        heir = subscribed(bus, *settings)
        one.do("poll 300")  # the join waits for the stopped member
        one.process.signal(signal.SIGSTOP)
        one.process.stopped()
        settle(lambda: heir.partitions() == [0, 1], heir)
        send(bus, "t", 1, kept)
        one.tell("poll 0")
        one.process.signal(signal.SIGCONT)
        one.answer()
        assert len(one.read) == read, one.read
        until_told(one, "lost")


def turned_away():
    """A server that closes the member's connections is running, and may have reassigned its
    partitions."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        bus.kill()
        bus.socket.unlink()
        with socket.socket(socket.AF_UNIX) as door:
            door.bind(str(bus.socket))
            door.listen()
            door.settimeout(0.01)

            def turn_away():
                with contextlib.suppress(TimeoutError):
                    door.accept()[0].close()
                one.do("poll 10")
                return "lost t 0 5" in one.told

            harness.until(turn_away, "the session to expire", detail=lambda: one.told)
        bus.socket.unlink()


def session_in_poll():
    """If the member thread is blocked, the application thread detects the session timeout
    itself."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        armed = bus.folder / "armed"
        env = bus.environment(fault="before:send:1:delay:600000", when=armed)
        one = Member(bus, BRIEF, env=env)
        one.do("subscribe t")
        settle(lambda: len(one.read) == 5, one)
        armed.touch()
        harness.until((bus.folder / "faults").exists, "a heartbeat to be delayed")
        heir = subscribed(bus)
        settle(lambda: heir.owned, heir)
        send(bus, "t", 1)
        one.do("poll 0")
        assert one.told[-1] == "lost t 0 5" and len(one.read) == 5, one.told


def lost_is_told(command):
    """A member that leaves after its partitions were reassigned sees them as lost, not as
    revoked."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        one.process.signal(signal.SIGSTOP)
        one.process.stopped()
        heir = subscribed(bus)
        settle(lambda: heir.owned, heir)
        one.tell(command)
        one.process.signal(signal.SIGCONT)
        one.answer()
        assert one.told[-1] == "lost t 0 5", one.told


def busd_stays_away():
    """While busd is down, no other member can get the partitions, so they survive the session
    timeout."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=5)
        one = subscribed(bus, BRIEF)
        settle(lambda: len(one.read) == 5, one)
        bus.kill()
        one.do(f"poll {5 * BRIEF_MS // 2}")
        bus.start()
        send(bus, "t", 3)
        settle(lambda: len(one.read) == 8, one)
        assert one.told == ["assigned t 0 0"], one.told
        one.do("commit")


def busd_restarts():
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2)
        one, two = subscribed(bus), subscribed(bus)
        settle(lambda: one.partitions() and two.partitions(), one, two)
        send(bus, "t", 3)
        settle(lambda: len(one.read) + len(two.read) == 3, one, two)
        before = one.generation(), list(one.told), list(two.told)
        bus.kill()
        settle(lambda: one.do("link") == ["disconnected"], one)
        one.refused("async", "DAEMON_UNAVAILABLE")
        bus.start()
        send(bus, "t", 3)
        settle(lambda: len(one.read) + len(two.read) == 6, one, two)
        for member in (one, two):
            member.do("commit")
        assert (one.generation(), one.told, two.told) == before
        assert two.generation() == before[0]


# ---- topics --------------------------------------------------------------------------------------


def topics_change():
    with harness.Bus() as bus:
        started(bus)
        topic(bus)
        one = subscribed(bus, topics="t later")
        two = subscribed(bus, topics="t later")
        settle(lambda: len(one.owned) + len(two.owned) == 1, one, two)
        bus.busctl("topic", "alter", "t", "-p", "2")
        settle(lambda: len(one.owned) == len(two.owned) == 1, one, two)
        topic(bus, "later", partitions=2)
        settle(lambda: len(one.owned) == len(two.owned) == 2, one, two)
        send(bus, "later", 2, partition=1)
        settle(lambda: len(one.read) + len(two.read) == 2, one, two)
        bus.busctl("topic", "delete", "--yes", "later")
        for member in (one, two):
            # The group may revoke the partition before a poll discovers the deletion.
            if member.partitions("later"):
                until_refused(
                    member, "UNKNOWN_TOPIC_OR_PARTITION", "later",
                    unless=lambda m=member: not m.partitions("later"),
                )  # fmt: skip
        settle(lambda: len(one.owned) == len(two.owned) == 1, one, two)
        send(bus, "t", 3)
        settle(lambda: len(one.read) + len(two.read) == 5, one, two)
        topic(bus, "later", records=1)
        settle(lambda: len(one.read) + len(two.read) == 6, one, two)


def deleted_beside_another():
    """A commit succeeds for the remaining topics although one topic was deleted."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=3)
        topic(bus, "u", records=3)
        one = subscribed(bus, topics="t u")
        settle(lambda: len(one.read) == 6, one)
        bus.busctl("topic", "delete", "--yes", "t")
        one.do("faithful")
        assert one.do("unsubscribe")[-1].startswith("committed UNKNOWN_TOPIC_OR_PARTITION t-0")
        assert one.offset("committed u 0") == 3


def deleted_and_quiet():
    """Until the group revokes a deleted topic, the member only checks periodically and does not
    spin."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, "u")
        topic(bus)
        rarely = "metadata.max.age.ms=1000000"
        leader = subscribed(bus, rarely, topics="u")
        settle(lambda: leader.owned, leader)
        one = subscribed(bus, rarely)
        settle(lambda: leader.owned and one.owned, leader, one)
        bus.busctl("topic", "delete", "--yes", "t")
        until_refused(one, "UNKNOWN_TOPIC_OR_PARTITION", "t-0")
        before = worked_s(one)
        one.do("poll 1000")
        assert worked_s(one) - before < 0.5
        one.do("poll 0")
        assert one.do(f"wait {LONG_MS}") == ["readable"]


def worked_s(member):
    """Returns the CPU time of the member's process, in seconds."""
    stat = pathlib.Path(f"/proc/{member.process.pid}/stat").read_text()
    user, system = stat.rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def end_of_another_page():
    """The log is in a new shm generation that the consumer has not seen, because it did not
    poll."""
    with harness.Bus() as bus:
        started(bus, topic_access_direct="*")
        topic(bus, records=3)
        one = subscribed(bus)
        settle(lambda: len(one.read) == 3, one)
        command = [bus.program("busctl"), "--socket", bus.socket, "consume", "t"]
        theirs = bus.spawn(command, "theirs", env=bus.environment(), preexec=harness.drop_root)
        theirs.until(lambda p: len(p.lines()) == 3, "reading")
        before = bus.generations()
        bus.busctl("acl", "add", "nobody", "-d", "-t", "t", "-o", "read")
        harness.until(lambda: bus.generations() != before, "a new shm generation")
        send(bus, "t", 2)
        assert one.offset("end t 0") == 5
        one.do("seek t 0 -1")
        assert one.offset("position t 0") == 5
        send(bus, "t", 1)
        settle(lambda: len(one.read) > 3, one)
        assert one.read[3:] == [("t", 0, 5)], one.read


def topic_is_another():
    """A topic is deleted and recreated between two polls, and the leader does not subscribe to
    it."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, "u")
        topic(bus, records=3)
        rarely = "metadata.max.age.ms=1000000"
        leader = subscribed(bus, rarely, topics="u")
        settle(lambda: leader.owned, leader)
        one = subscribed(bus, rarely)
        settle(lambda: leader.owned and len(one.read) == 3, leader, one)
        generation = one.generation()
        bus.busctl("topic", "delete", "--yes", "t")
        topic(bus, records=4)
        one.do("commit")  # belongs to the deleted log and must not affect the new one
        one.refused("commit t 0 3", "UNKNOWN_TOPIC_OR_PARTITION", "deleted")
        harness.until(
            lambda: one.ask("poll 10") and leader.do("poll 0") is not None and len(one.read) == 7,
            "the new topic to be read",
            detail=lambda: one.told,
        )
        assert one.generation() == generation
        assert one.told[1:] == ["revoked t 0 3", "assigned t 0 0"], one.told


def subscription_changes():
    with harness.Bus() as bus:
        started(bus)
        for name in ("a", "b"):
            topic(bus, name, records=1)
        for strategy in ("range", "cooperative-sticky"):
            one = subscribed(bus, f"partition.assignment.strategy={strategy}", topics="a")
            settle(lambda one=one: one.partitions("a") == [0], one)
            one.do("subscribe a b")
            settle(lambda one=one: len(one.owned) == 2, one)
            one.do("subscribe b")
            settle(lambda one=one: one.partitions("b") == [0] and len(one.owned) == 1, one)
            if strategy == "range":
                one.tell("subscribe a")
                one.tell("poll 0")  # returns at once and revokes b
                assert any(line.startswith("revoked b") for line in one.answer())
                one.tell("subscribe b")
                one.tell("poll 0")
                assert not any(line.startswith("read a") for line in one.answer())
            one.do("unsubscribe")
            assert not one.owned
            one.do("assign a 0 0")
            one.refused("subscribe a", "WRONG_STATE", "bus_assign")
            one.end()


def event_loop():
    with harness.Bus() as bus:
        started(bus)
        topic(bus)
        one = Member(bus)
        assert one.do("wait 0") == ["silent"]
        one.do("poll 0")
        one.do("subscribe t")
        assert one.do(f"wait {LONG_MS}") == ["readable"]
        settle(lambda: one.owned, one)
        one.do("poll 0")
        two = subscribed(bus)
        assert one.do(f"wait {LONG_MS}") == ["readable"]
        settle(lambda: len(one.owned) + len(two.owned) == 1, one, two)


def event_loop_stays():
    """An application that polls only when the fd is readable stays in the group and commits."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=3)
        one = subscribed(
            bus, "max.poll.interval.ms=1500", "enable.auto.commit=true", "auto.commit.interval.ms=300"
        )
        settle(lambda: len(one.read) == 3, one)
        one.do("poll 0")
        for _ in range(12):
            assert one.do(f"wait {LONG_MS}") == ["readable"]
            one.do("poll 0")
        assert one.told == ["assigned t 0 0"]
        assert one.offset("committed t 0") == 3


# ---- static members ------------------------------------------------------------------------------


def static_members():
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2)
        names = "group.instance.id=a", "group.instance.id=b"
        one, two = (subscribed(bus, name) for name in names)
        settle(lambda: one.partitions() and two.partitions(), one, two)
        mine, generation = one.partitions(), one.generation()
        one.end()
        again = subscribed(bus, names[0])
        settle(lambda: again.owned, again, two)
        assert (again.partitions(), again.generation()) == (mine, generation)
        assert two.generation() == generation
        thief = subscribed(bus, names[0])
        settle(lambda: thief.owned, thief, two)
        until_refused(again, "FENCED_INSTANCE_ID", "group g", "group.instance.id=a")
        assert again.told[-1].startswith("lost"), again.told
        until_refused(again, "FENCED_INSTANCE_ID")
        assert thief.partitions() == mine
        # A fenced consumer can still unsubscribe and be reused.
        again.do("unsubscribe")
        again.end()


def static_members_read_what_is_new():
    """A static member gets a new assignment if partitions were added while it was away, or if it
    returns with another subscription."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus)
        topic(bus, "u", records=1)
        me = "group.instance.id=a"
        one = subscribed(bus, me)
        settle(lambda: one.owned, one)
        one.end()
        bus.busctl("topic", "alter", "t", "-p", "3")
        again = subscribed(bus, me)
        settle(lambda: again.partitions() == [0, 1, 2], again)
        again.end()
        other = subscribed(bus, me, topics="u")
        settle(lambda: list(other.owned) == [("u", "0")], other)
        settle(lambda: other.read == [("u", 0, 0)], other)


def static_leader_looks_on():
    with harness.Bus() as bus:
        started(bus)
        topic(bus)
        one = subscribed(bus, "group.instance.id=a")
        settle(lambda: one.owned, one)
        one.end()
        again = subscribed(bus, "group.instance.id=a")
        settle(lambda: again.owned, again)
        bus.busctl("topic", "alter", "t", "-p", "2")
        settle(lambda: again.partitions() == [0, 1], again)


# ---- errors -------------------------------------------------------------------------------------


def refused_members():
    with harness.Bus() as bus:
        started(bus, group_max_size=2, group_max_session_timeout_ms=600000)
        topic(bus)
        members = [subscribed(bus, "partition.assignment.strategy=range") for _ in range(2)]
        settle(lambda: members[0].generation() == members[1].generation() > 0, *members)
        full = subscribed(bus)
        until_refused(full, "GROUP_MAX_SIZE_REACHED", "group g is full", "group.max.size")
        members.pop().end()
        mixed = subscribed(bus, "partition.assignment.strategy=sticky,roundrobin")
        until_refused(
            mixed, "INCONSISTENT_GROUP_PROTOCOL", "partition.assignment.strategy=sticky,roundrobin"
        )
        hasty = subscribed(bus, "session.timeout.ms=100", "group.id=h")
        until_refused(
            hasty, "INVALID_SESSION_TIMEOUT", "session.timeout.ms=100", "group.min.session.timeout.ms"
        )
        lazy = subscribed(bus, "session.timeout.ms=600001", "group.id=l")
        until_refused(lazy, "INVALID_SESSION_TIMEOUT", "group.max.session.timeout.ms")
        silent = Member(bus, "session.timeout.ms=500", "heartbeat.interval.ms=500")
        silent.refused("subscribe t", "INVALID_CONFIG", "heartbeat.interval.ms=500", "session.timeout.ms=500")
        settle(lambda: members[0].owned, *members)
        for member in (full, mixed, hasty, lazy):
            member.end()


def beside_a_stranger(subscription, partitions):
    """A libbus leader computes an assignment whatever subscription another member sends."""
    with harness.Bus() as bus:
        started(bus, message_max_bytes=4 << 20)
        topic(bus, partitions=2)
        leader = subscribed(bus, "partition.assignment.strategy=range")
        settle(lambda: leader.partitions() == [0, 1], leader)
        before = leader.generation()
        stranger = wire_member.Member(bus, "stranger", session_ms=1800000)
        stranger.subscription = subscription
        stranger.start_join()
        settle(lambda: leader.generation() > before and leader.owned, leader)
        assert len(leader.owned) == partitions, leader.owned


def refused_calls():
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2, records=3)
        one, two = subscribed(bus), subscribed(bus)
        settle(lambda: one.partitions() and two.partitions(), one, two)
        (theirs,) = two.partitions()
        (mine,) = one.partitions()
        for verb in ("commit", "async"):
            one.refused(f"{verb} t {theirs} 1", "WRONG_STATE", f"t-{theirs}", "not assigned")
            one.refused(f"{verb} t {mine} -5", "INVALID_ARGUMENT", f"t-{mine}")
        one.refused(f"assign t {mine} 0", "WRONG_STATE", "bus_unsubscribe")
        one.refused("subscribe", "INVALID_ARGUMENT")
        one.refused(f"seek t {theirs} 0", "WRONG_STATE")
        assert two.offset(f"committed t {theirs}") == -1


def paused_without_a_position():
    """A new shm generation does not give a paused partition a position."""
    with harness.Bus() as bus:
        started(bus)
        topic(bus, partitions=2, records=3)
        one = subscribed(bus, "auto.offset.reset=none")
        until_refused(one, "OFFSET_OUT_OF_RANGE", "auto.offset.reset=none")
        one.do("pause t 0")
        one.do("seek t 1 0")
        assert bus.stop() == 0
        bus.forget_shared_memory()
        started(bus)
        send(bus, "t", 1, partition=1)
        settle(lambda: one.read, one)
        one.do("poll 100")
        one.do("commit")
        assert one.offset("committed t 0") == -1


def offsets_out_of_range():
    with harness.Bus() as bus:
        started(bus)
        topic(bus, records=10)
        admin = Member(bus)
        admin.do("commit t 0 2")
        bus.worker("cut", "t", 0, 5).wait()
        one = subscribed(bus)
        settle(lambda: len(one.read) == 5, one)
        assert one.read[0][2] == 5
        one.end()
        strict = subscribed(bus, "auto.offset.reset=none")
        until_refused(strict, "OFFSET_OUT_OF_RANGE", "t-0")
        strict.do("seek t 0 8")
        settle(lambda: len(strict.read) == 2, strict)
        strict.do("commit")
        strict.end()
        fresh = subscribed(bus, "auto.offset.reset=none", "group.id=fresh")
        until_refused(fresh, "OFFSET_OUT_OF_RANGE", "t-0", "auto.offset.reset=none")
        fresh.refused("position t 0", "OFFSET_OUT_OF_RANGE", "t-0")
        fresh.do("commit")
        fresh.do("faithful")
        assert fresh.do("unsubscribe")[-1] == "committed NONE "
        assert fresh.told == ["assigned t 0 -1", "revoked t 0 -1"], fresh.told
        assert fresh.offset("committed t 0") == -1
        fresh.do("subscribe t")
        until_refused(fresh, "OFFSET_OUT_OF_RANGE", "t-0")
        fresh.do("seek t 0 9")
        settle(lambda: len(fresh.read) == 1, fresh)
        last = subscribed(bus, "auto.offset.reset=latest", "group.id=latest")
        settle(lambda: last.owned, last)
        assert last.owned == {("t", "0"): 10}, last.owned


tap.run("a committed offset beyond records lost in a reboot", lost_end)
tap.run("lost partitions are reported as lost on unsubscribe", lost_is_told, "unsubscribe")
tap.run("lost partitions are reported as lost on close", lost_is_told, "close")
tap.run("busd is down for longer than the session timeout", busd_stays_away)
tap.run("a member that stops polling leaves until it polls again", no_poll)
tap.run("a member that hangs in a rebalance callback leaves", callback_hangs, "assigned")
tap.run("a member that hangs in a commit callback leaves", callback_hangs, "stored")
tap.run("partitions are lost when busd does not respond within the session timeout", session)
tap.run("a stopped member cannot commit after its session expired", stopped_member, "commit t 0 5")
tap.run("a stopped member does not read after its session expired", stopped_member, "poll 0")
tap.run("a member stopped in a poll does not read after its session expired", stopped_in_poll)
tap.run("a member stopped in a join does not read after its session expired", stopped_in_join)
tap.run("a member whose connections are rejected loses its session", turned_away)
tap.run("a session expires while the member thread is blocked", session_in_poll)
tap.run("the generation survives a kill and restart of busd", busd_restarts)
tap.run("topics are created, get more partitions and are deleted", topics_change)
tap.run("a topic is deleted and recreated", topic_is_another)
tap.run("a deleted topic does not prevent commits for other topics", deleted_beside_another)
tap.run("a deleted topic does not cause busy polling", deleted_and_quiet)
if os.geteuid() == 0:
    tap.run("the end offset after a new shm generation", end_of_another_page)
else:
    tap.skip("the end offset after a new shm generation", "switching users requires root")
tap.run("a subscription changes", subscription_changes)
tap.run("the consumer's fd signals a rebalance", event_loop)
tap.run("an application with an event loop stays in its group", event_loop_stays)
tap.run("static members regain their partitions, and duplicates are fenced", static_members)
tap.run("static members get new partitions and new subscriptions", static_members_read_what_is_new)
tap.run("a restarted static leader detects new partitions", static_leader_looks_on)
tap.run("rejected members get the reason", refused_members)
MANY_TOPICS = wire_member.subscription([f"a{n}" for n in range(11000)] + ["t"])
tap.run("a member subscribes to more topics than one request may name", beside_a_stranger, MANY_TOPICS, 1)
LIKE_KAFKA_GO = wire_member.subscription(["t"], version=1)
tap.run("a member declares version 1 but sends version 0", beside_a_stranger, LIKE_KAFKA_GO, 1)
HUGE = LIKE_KAFKA_GO + struct.pack(">i", 2900000) + bytes(2900000)
tap.run("a member declares more data than the leader has memory for", beside_a_stranger, HUGE, 2)
tap.run("invalid calls are rejected", refused_calls)
tap.run("committed offsets that are out of range or missing", offsets_out_of_range)
tap.run("a paused partition without a committed offset", paused_without_a_position)
tap.done()
