# SPDX-License-Identifier: Apache-2.0
"""Consumer groups as busd's socket has them: a member of a few lines, frame by frame.

Members that die, a busd that is killed or stopped: who lives keeps its generation, and the share of
who does not goes to the others."""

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
    """All have sent their joins: they get a generation, and each a share that has its name."""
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
    """Members in one stable generation."""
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
    """Heartbeats until all of them are told to join again, and they do."""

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
    """The share of a member that is silent goes to the others; the group goes on."""
    members = gather(bus, 3)
    members[2].socket.close()
    rejoin(*members[:2])
    share_out(members[:2])
    assert members[0].commit(7) == 0


@with_bus
def dies_while_joining(bus):
    """A join that nobody waits for any more holds the others up for its session only."""
    members = gather(bus, 2)
    late = Member(bus, "late")
    late.start_join()
    late.socket.close()
    rejoin(*members)
    share_out(members)


@with_bus
def daemon_killed(bus):
    """A killed busd comes back with the group as it was; nobody has to join again."""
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
    """busd itself is stopped for longer than the sessions: its members have done nothing wrong."""
    members = gather(bus, 2)
    bus.busd.signal(signal.SIGSTOP)
    bus.busd.stopped()
    for member in members:
        member.send(HEARTBEAT, 3, member.claim() + struct.pack(">h", -1))
    over = time.monotonic() + SESSION_MS / 1000 * 2
    harness.until(lambda: time.monotonic() > over, "the sessions' end")
    bus.busd.signal(signal.SIGCONT)
    for member in members:
        answer = member.receive()
        answer.number("i")
        assert answer.number("h") == 0
        assert member.beat() == 0


@with_bus
def note_with_nul(bus):
    """Programs in C often count the end of a string in; Kafka gives it back."""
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
    tap.run("what is committed beside an offset may have NUL bytes", note_with_nul)
    tap.run("the share of a dead member goes to the others", member_dies)
    tap.run("a client that dies while it joins does not stop the group", dies_while_joining)
    tap.run("after a kill of busd members go on in their generation", daemon_killed)
    tap.run("no session ends because busd was stopped", daemon_stopped)
    tap.done()
