# SPDX-License-Identifier: Apache-2.0
"""Committed offsets stay correct if busd dies between writing its log and LMDB.

One client commits increasing offsets for several groups, and busd is killed before or after the
n-th write or flush. After each restart, every acknowledged offset is present, no offset is
higher than what was sent, and no offset decreases. Finally the topic is compacted and LMDB is
removed, and the topic alone must yield the same offsets."""

import random
import socket
import struct

import harness
import pytest
from disk import Disk

GROUPS = 6
KILLS = 14
RECORDS = 100_000  # more than the commits of any group
COMMIT, FETCH = 8, 9
CALLS = ("fdatasync", "any", "pwrite")
# The steps of an LMDB transaction: write the pages, flush them, and write the meta page.
SAVE_STEPS = (
    "before:pwrite@data.mdb",
    "after:pwrite@data.mdb",
    "after:fdatasync@data.mdb",
    "after:pwrite@data.mdb+dsync",
)


def text(value):
    raw = value.encode()
    return struct.pack(">h", len(raw)) + raw


class Client:
    def __init__(self, bus):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(harness.TIMEOUT_S)
        self.socket.connect(str(bus.socket))

    def receive(self, n):
        raw = b""
        while len(raw) < n:
            more = self.socket.recv(n - len(raw))
            if not more:
                raise ConnectionError("busd closed the connection")
            raw += more
        return raw

    def call(self, key, version, body):
        """Sends a request and returns the response without its correlation id."""
        raw = struct.pack(">hhi", key, version, 1) + text("crash") + body
        self.socket.sendall(struct.pack(">i", len(raw)) + raw)
        (n,) = struct.unpack(">i", self.receive(4))
        return self.receive(n)[4:]

    def commit(self, group, offset):
        """Commits an offset and returns the error code."""
        body = (
            text(group) + struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1) + text("t")
        )
        body += struct.pack(">iiq", 1, 0, offset) + text("")
        return struct.unpack(">h", self.call(COMMIT, 2, body)[-2:])[0]

    def fetch(self, group):
        body = text(group) + struct.pack(">i", 1) + text("t") + struct.pack(">ii", 1, 0)
        response = self.call(FETCH, 1, body)
        offset, length = struct.unpack_from(">qh", response, 4 + 2 + 1 + 4 + 4)
        assert length == 0 and struct.unpack(">h", response[-2:])[0] == 0, response
        return offset


def is_listening(bus):
    """Tries to connect, because a killed busd leaves its socket file behind."""
    try:
        Client(bus).socket.close()
        return True
    except OSError:
        return False


def commit_some(bus, state, max_commits):
    """Commits up to `max_commits` times, or until busd dies."""
    try:
        client = Client(bus)
        for number in range(max_commits):
            group = number % GROUPS
            sent, acked = state[group]
            state[group] = (sent + 1, acked)
            if client.commit(f"group-{group}", sent + 1) == 0:
                state[group] = (sent + 1, sent + 1)
    except OSError:
        pass


def expect_offsets(bus, state, seen):
    client = Client(bus)
    for group, (sent, acked) in enumerate(state):
        offset = client.fetch(f"group-{group}")
        assert offset >= acked, f"group {group}: {acked} was acknowledged, but found {offset}"
        assert offset <= sent, f"group {group}: {sent} was sent, but found {offset}"
        assert offset >= seen[group], f"group {group} went back from {seen[group]} to {offset}"
        seen[group] = offset


def compact(bus):
    """Compacts the topic to the last offset of each group, and the tombstone of a deleted group."""
    assert Client(bus).commit("deleted", 5) == 0
    bus.busctl("group", "delete", "--yes", "deleted")
    rows = bus.json("topic", "compact", "__consumer_offsets")
    assert len(rows) == 8 and sum(row["records_removed"] for row in rows) > GROUPS, rows


@pytest.mark.parametrize("seed", [1, 2])
def test_killed_at_calls(seed):
    """Killed at random system calls, seed {seed}."""
    rng = random.Random(seed)
    state, seen = [(-1, -1)] * GROUPS, [-1] * GROUPS
    with harness.Bus(settings={}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        assert Client(bus).commit("group-0", 0) == 0
        state[0] = (0, 0)
        bus.kill()
        for _ in range(KILLS):
            when, call = rng.choice(("before", "after")), rng.choice(CALLS)
            fault = f"{when}:{call}:{rng.randrange(20, 400)}:kill"
            bus.launch(env=bus.environment(fault=fault))
            harness.until(
                lambda: is_listening(bus) or not bus.busd.alive(), "busd to listen or die"
            )
            commit_some(bus, state, rng.randrange(50, 400))
            bus.kill()
            bus.start()
            expect_offsets(bus, state, seen)
            bus.kill()
        bus.start()
        compact(bus)
        assert bus.stop() == 0
        assert sum(acked > 0 for _, acked in state) == GROUPS, state
        (bus.data / "meta" / "data.mdb").unlink()
        bus.start()
        expect_offsets(bus, state, seen)
        assert Client(bus).fetch("deleted") == -1


def crash_during_save(loses_power):
    """Keeps committing until busd saves the offsets to LMDB, and during the save."""
    state, seen = [(-1, -1)] * GROUPS, [-1] * GROUPS
    # Disable log checkpoints, so that only offsets are written to LMDB.
    settings = {"flush.interval.ms": 3600000, **harness.EAGER_CHECKPOINTS}
    with harness.Bus(settings=settings) as bus:
        disk, when = Disk(bus), bus.directory / "now"
        disk.start()
        bus.busctl("topic", "create", "t")
        # After a power loss, a group resumes no later than at the end of the log.
        bus.busctl("produce", "t", stdin="x\n" * RECORDS)
        for seed, step in enumerate(SAVE_STEPS):
            assert bus.stop() == 0
            disk.start(f"{step}:1:kill", when)
            commit_some(bus, state, GROUPS)
            when.touch()
            harness.until(lambda: commit_some(bus, state, 60) or not bus.busd.alive(), step)
            when.unlink()
            assert len((bus.directory / "faults").read_text().splitlines()) == seed + 1
            if loses_power:
                disk.lose_power(seed)
            disk.start()
            expect_offsets(bus, state, seen)


def test_killed_during_save():
    """Killed at each step of a save."""
    crash_during_save(False)


def test_power_lost_during_save():
    """Power is lost at each step of a save."""
    crash_during_save(True)
