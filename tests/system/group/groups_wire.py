# SPDX-License-Identifier: Apache-2.0
"""Tests consumer groups at the protocol level, frame by frame, with a minimal member.

Members die, and busd is killed or stopped. Surviving members keep their generation, and the
partitions of dead members are reassigned."""

import signal
import struct
import time

import harness
import tap
from wire_member import (
    HEARTBEAT,
    Member,
    OFFSET_METADATA_TOO_LARGE,
    REBALANCE_IN_PROGRESS,
    SESSION_MS,
    SETTINGS,
)


def share_out(members):
    """Completes a rebalance after all members have sent JoinGroup. Each one's assignment is its
    name."""
    led = [member.read_join() for member in members]
    assert all(error == 0 for error, _ in led), led
    leader = next(i for i, (_, listed) in enumerate(led) if listed)
    names = {member.id: member.name for member in members}
    assert set(led[leader][1]) == set(names), (led, names)
    for i, member in enumerate(members):
        member.send_sync(names if i == leader else {})
    for member in members:
        assert member.read_sync() == 0 and member.share == member.name, member.share
    assert len({member.generation for member in members}) == 1


def gather(bus, count):
    """Returns the members of a new, stable group."""
    members = [Member(bus, f"m{i}") for i in range(count)]
    members[0].start_join()
    share_out(members[:1])
    for member in members[1:]:
        member.start_join()
    if count > 1:
        rejoin(members[0])
        share_out(members)
    return members


def rejoin(*members):
    """Sends heartbeats until every member is told to rejoin, then rejoins."""

    def told():
        return all([member.beat() == REBALANCE_IN_PROGRESS for member in members])

    harness.until(told, "a rebalance")
    for member in members:
        member.start_join()


def with_bus(function):
    def case():
        with harness.Bus(settings={**harness.SMALL, **SETTINGS}) as bus:
            bus.start()
            bus.busctl("topic", "create", "t", "-p", "4")
            function(bus)
            assert bus.stop() == 0, bus.busd.tail()

    return case


@with_bus
def member_dies(bus):
    """The assignment of a member that stops sending heartbeats goes to the others."""
    members = gather(bus, 3)
    members[2].socket.close()
    rejoin(*members[:2])
    share_out(members[:2])
    assert members[0].commit(7) == 0


@with_bus
def dies_while_joining(bus):
    """A member that disconnects while joining delays the others only until its session expires."""
    members = gather(bus, 2)
    late = Member(bus, "late")
    late.start_join()
    late.socket.close()
    rejoin(*members)
    share_out(members)


@with_bus
def daemon_killed(bus):
    """A restarted busd restores the group, so no member has to rejoin."""
    members = gather(bus, 2)
    generation = members[0].generation
    assert members[1].commit(42) == 0
    bus.kill()
    bus.start()
    for member in members:
        member.connect()
        assert member.beat() == 0
        member.send_sync({})
        assert member.read_sync() == 0 and member.share == member.name
    assert members[0].committed() == 42
    assert members[0].commit(43) == 0 and members[1].committed() == 43
    assert members[0].generation == generation


@with_bus
def daemon_stopped(bus):
    """Sessions do not expire when busd itself is stopped for longer than the session timeout."""
    members = gather(bus, 2)
    bus.busd.signal(signal.SIGSTOP)
    bus.busd.stopped()
    for member in members:
        member.send(HEARTBEAT, 3, member.claim() + struct.pack(">h", -1))
    over = time.monotonic() + SESSION_MS / 1000 * 2
    harness.until(lambda: time.monotonic() > over, "the session timeout to pass")
    bus.busd.signal(signal.SIGCONT)
    for member in members:
        answer = member.receive()
        answer.number("i")
        assert answer.number("h") == 0
        assert member.beat() == 0


@with_bus
def note_with_nul(bus):
    """C programs often include a string's terminator in the offset metadata. Kafka preserves it."""
    member = Member(bus, "m")
    for note in ("\0", "a\0\0b\0", "\0" * 4096):
        assert member.commit(7, note) == 0
        assert member.committed() == 7 and member.note == note
    assert member.commit(8, "\0" * 4097) == OFFSET_METADATA_TOO_LARGE
    for end in (bus.kill, bus.stop):
        end()
        bus.start()
        member.connect()
        assert member.committed() == 7 and member.note == "\0" * 4096


if __name__ == "__main__":
    tap.run("offset metadata may contain NUL bytes", note_with_nul)
    tap.run("the assignment of a dead member goes to the others", member_dies)
    tap.run("a client that dies while joining does not block the group", dies_while_joining)
    tap.run("members keep their generation when busd is killed", daemon_killed)
    tap.run("no session expires while busd is stopped", daemon_stopped)
    tap.done()
