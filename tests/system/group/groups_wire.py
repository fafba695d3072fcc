# SPDX-License-Identifier: Apache-2.0
"""Tests consumer groups at the protocol level, frame by frame, with a minimal member.

Members die, and busd is killed or stopped. Surviving members keep their generation, and the
partitions of dead members are reassigned."""

import signal
import struct

import harness
import pytest
import waiting
from wire_member import (
    HEARTBEAT,
    Member,
    OFFSET_METADATA_TOO_LARGE,
    REBALANCE_IN_PROGRESS,
    SESSION_MS,
    SETTINGS,
)


@pytest.fixture
def bus():
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, **SETTINGS}) as own:
        own.start()
        own.busctl("topic", "create", "t", "-p", "4")
        yield own
        assert own.stop() == 0, own.busd.tail()


def complete_rebalance(members):
    """Completes a rebalance after all members have sent JoinGroup. Each one's assignment is its
    name."""
    joins = [member.read_join() for member in members]
    assert all(error == 0 for error, _ in joins), joins
    leader = next(i for i, (_, listed) in enumerate(joins) if listed)
    names = {member.id: member.name for member in members}
    assert set(joins[leader][1]) == set(names), (joins, names)
    for i, member in enumerate(members):
        member.send_sync(names if i == leader else {})
    for member in members:
        assert member.read_sync() == 0 and member.assignment == member.name, member.assignment
    assert len({member.generation for member in members}) == 1


def form_group(bus, count):
    """Returns the members of a new, stable group."""
    members = [Member(bus, f"m{i}") for i in range(count)]
    members[0].start_join()
    complete_rebalance(members[:1])
    for member in members[1:]:
        member.start_join()
    if count > 1:
        rejoin(members[0])
        complete_rebalance(members)
    return members


def rejoin(*members):
    """Sends heartbeats until every member learns of the rebalance, then rejoins."""

    def all_notified():
        return all([member.heartbeat() == REBALANCE_IN_PROGRESS for member in members])

    harness.until(all_notified, "a rebalance")
    for member in members:
        member.start_join()


def test_metadata_with_nul(bus):
    """Offset metadata may contain NUL bytes.

    C programs often include a string's terminator in the offset metadata. Kafka preserves it."""
    member = Member(bus, "m")
    for metadata in ("\0", "a\0\0b\0", "\0" * 4096):
        assert member.commit(7, metadata) == 0
        assert member.committed() == 7 and member.metadata == metadata
    assert member.commit(8, "\0" * 4097) == OFFSET_METADATA_TOO_LARGE
    for end in (bus.kill, bus.stop):
        end()
        bus.start()
        member.connect()
        assert member.committed() == 7 and member.metadata == "\0" * 4096


def test_member_dies(bus):
    """The assignment of a dead member goes to the others."""
    members = form_group(bus, 3)
    members[2].socket.close()
    rejoin(*members[:2])
    complete_rebalance(members[:2])
    assert members[0].commit(7) == 0


def test_dies_while_joining(bus):
    """A client that dies while joining does not block the group.

    A member that disconnects while joining delays the others only until its session expires."""
    members = form_group(bus, 2)
    late = Member(bus, "late")
    late.start_join()
    late.socket.close()
    rejoin(*members)
    complete_rebalance(members)


def test_added_partition_without_offsets(bus):
    """A group without offsets starts a new topic at 0, until a member joins while no other runs."""
    first, second, successor = (Member(bus, name, topic="new") for name in "abc")
    first.start_join()
    complete_rebalance([first])
    bus.busctl("topic", "create", "new")
    bus.busctl("produce", "new", stdin="record\n")

    second.start_join()
    rejoin(first)
    complete_rebalance([first, second])
    assert second.committed() == 0

    # These two are still in the group when their successor joins.
    first.socket.close()
    second.socket.close()
    successor.start_join()
    complete_rebalance([successor])
    assert successor.committed() == -1


def test_daemon_killed(bus):
    """Members keep their generation when busd is killed.

    A restarted busd restores the group, so no member has to rejoin."""
    members = form_group(bus, 2)
    generation = members[0].generation
    assert members[1].commit(42) == 0
    bus.kill()
    bus.start()
    for member in members:
        member.connect()
        assert member.heartbeat() == 0
        member.send_sync({})
        assert member.read_sync() == 0 and member.assignment == member.name
    assert members[0].committed() == 42
    assert members[0].commit(43) == 0 and members[1].committed() == 43
    assert members[0].generation == generation


def test_daemon_stopped(bus):
    """No session expires while busd is stopped.

    Sessions do not expire when busd itself is stopped for longer than the session timeout."""
    members = form_group(bus, 2)
    bus.busd.signal(signal.SIGSTOP)
    bus.busd.wait_stopped()
    for member in members:
        member.send(HEARTBEAT, 3, member.member_ref() + struct.pack(">h", -1))
    waiting.let_time_pass(SESSION_MS / 1000 * 2)
    bus.busd.signal(signal.SIGCONT)
    for member in members:
        response = member.receive()
        response.number("i")
        assert response.number("h") == 0
        assert member.heartbeat() == 0
