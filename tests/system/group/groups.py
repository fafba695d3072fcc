# SPDX-License-Identifier: Apache-2.0
"""Tests libbus consumer groups on four partitions, growing from one to six members and back.

Members join, leave, and are killed or stopped, and busd is killed. Every record is processed, no
partition is read by two members in one epoch, and a rebalance revokes only the partitions that
move."""

import collections
import signal

import checker
import harness
import pytest

PARTITIONS = 4
SESSION_MS = 2000
SETTINGS = {"group.min.session.timeout.ms": 500}
MEMBER = (
    "auto.offset.reset=earliest",
    f"session.timeout.ms={SESSION_MS}",
    "auto.commit.interval.ms=200",
)


class Group:
    """A consumer group on a topic with a running producer."""

    def __init__(self, bus, producer, assignor, name="g"):
        self.bus, self.producer, self.assignor, self.name = bus, producer, assignor, name
        self.live, self.all = [], []

    def join(self, *settings):
        member = self.bus.worker(
            "group",
            "t",
            len(self.all),
            0,
            *MEMBER,
            f"group.id={self.name}",
            f"group.remote.assignor={self.assignor}",
            *settings,
        )
        self.live.append(member)
        self.all.append(member)
        return member

    def remove(self, member, how):
        self.live.remove(member)
        if how == "leave":
            assert member.stop() == 0, member.tail()
        elif how == "kill":
            member.kill()
        else:
            member.signal(signal.SIGSTOP)
            member.wait_stopped()

    def is_stable(self):
        """Returns true once all live members have joined. In its own output, a joining member
        looks like an idle one."""
        rows = [row for row in self.bus.json("group", "list") if row["group"] == self.name]
        return [(row["state"], row["members"]) for row in rows] == [("Stable", len(self.live))]

    def wait_balanced(self):
        """Waits until the partitions are assigned evenly to the live members."""

        def even():
            assignments = [owned(member) for member in self.live]
            minimum, rest = divmod(PARTITIONS, len(assignments))
            sizes = sorted(len(assignment) for assignment in assignments)
            expected = sorted([minimum + 1] * rest + [minimum] * (len(assignments) - rest))
            return sizes == expected and set().union(*assignments) == set(range(PARTITIONS))

        harness.until(
            even, "an even assignment", detail=lambda: [sorted(owned(m)) for m in self.live]
        )

    def finish(self):
        """Waits until everything is read, then checks for errors and for overlapping ownership."""
        acked = {tuple(map(int, line.split()[3:5])) for line in lines(self.producer, "ack")}

        def read():
            seen = {key for member in self.all for key in reads(member)}
            return acked <= seen

        harness.until(read, "every record to be processed")
        for member in list(self.live):
            self.remove(member, "leave")
        for member in self.all:
            assert not lines(member, "torn") and not lines(member, "error"), member.tail()
            expect_consecutive_reads(member)
        expect_one_reader_per_epoch(self.all)
        violations = checker.check(history(self), complete=["the group"])
        assert not violations, violations[:9]


def lines(worker, word):
    return [line for line in worker.lines() if line.startswith(word + " ")]


def reads(member):
    return [tuple(map(int, line.split()[1:3])) for line in lines(member, "read")]


def owned(member):
    """Returns a member's partitions, according to its output."""
    mine = set()
    for line in member.lines():
        word, *rest = line.split()
        if word == "assigned":
            mine.add(int(rest[0]))
        elif word in ("revoked", "lost"):
            mine.discard(int(rest[0]))
    return mine


def expect_no_duplicates(group):
    """Asserts that no record was read twice. Members that leave cleanly commit before a
    revocation."""
    seen = [key for member in group.all for key in reads(member)]
    assert len(seen) == len(set(seen)), "a record was processed twice"


def expect_consecutive_reads(member):
    """Asserts that a member read consecutive offsets from each assignment to its revocation."""
    at = {}
    for line in member.lines():
        word, *rest = line.split()
        if word == "assigned":
            at[int(rest[0])] = int(rest[1])
        elif word == "read":
            partition, offset = int(rest[0]), int(rest[1])
            assert at[partition] == offset, (line, at)
            at[partition] = offset + 1
        elif word in ("revoked", "lost"):
            assert at.pop(int(rest[0])) == int(rest[1]), line


def history(group):
    """Returns the history of the producer, of each single assignment, and of the group as a
    whole."""
    result = checker.History()
    result.add_producer(group.producer.lines())
    everything = set()
    for member in group.all:
        assignment_counts = collections.Counter()
        for line in member.lines():
            word, *rest = line.split()
            if word == "assigned":
                assignment_counts[rest[0]] += 1
            elif word == "read":
                result.add_consumer(
                    f"{member.name}, partition {rest[0]}, assignment {assignment_counts[rest[0]]}",
                    [line],
                )
                everything.add(tuple(map(int, rest)))
    result.reads["the group"] = sorted(everything)
    return result


def expect_one_reader_per_epoch(members):
    """Asserts that a partition has at most one reader in each epoch."""
    readers = collections.defaultdict(set)
    for member in members:
        epoch = None
        for line in member.lines():
            word, *rest = line.split()
            if word == "epoch":
                epoch = int(rest[0])
            elif word == "read":
                readers[epoch, int(rest[0])].add(member.name)
    assert None not in [epoch for epoch, _ in readers] and readers
    doubled = {key: names for key, names in readers.items() if len(names) > 1}
    assert not doubled, doubled


class ExpectMinimalRevocation:
    """Wraps a rebalance and asserts that no member had to revoke a partition that it keeps."""

    def __init__(self, group):
        self.group = group

    def __enter__(self):
        self.before = {member: (owned(member), len(member.lines())) for member in self.group.live}

    def __exit__(self, kind, *_):
        if kind:
            return
        moved = kept = 0
        for member, (partitions, seen) in self.before.items():
            if member not in self.group.live:
                continue
            revoked = {
                int(line.split()[1])
                for line in member.lines()[seen:]
                if line.startswith(("revoked", "lost"))
            }
            stays = partitions & owned(member)
            assert not revoked & stays, (member.name, partitions, owned(member), revoked)
            moved, kept = moved + len(revoked), kept + len(stays)
        self.group.moved += moved
        self.group.kept += kept


def start(bus):
    """Starts busd, creates the topic, and returns a producer that runs until it is stopped."""
    bus.settings.update(SETTINGS)
    bus.start()
    bus.busctl("topic", "create", "t", "-p", str(PARTITIONS))
    return bus.worker("produce", "t", 1, 0, "acks=1", "worker.pause_us=1000")


def finish(bus, producer, *groups):
    assert producer.stop() == 0, producer.tail()
    for group in groups:
        group.finish()
    assert bus.stop() == 0, bus.busd.tail()


def grow_and_shrink(group):
    for _ in range(6):
        group.join()
        group.wait_balanced()
    while len(group.live) > 1:
        group.remove(group.live[0], "leave")
        group.wait_balanced()


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_one_to_six_and_back(assignor):
    """{assignor}: 1 to 6 and back to 1, every record once."""
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, assignor)
        grow_and_shrink(group)
        finish(bus, producer, group)
        expect_no_duplicates(group)


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_killed_and_stopped(assignor):
    """{assignor}: from 6 to 1 by kills and stops.

    Shrinks from six members to one, two at a time. A stopped member resumes after its
    partitions were reassigned."""
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, assignor)
        for _ in range(6):
            group.join()
        harness.until(group.is_stable, "all members to join")
        group.wait_balanced()
        stopped = next(member for member in group.live if owned(member))
        group.remove(stopped, "stop")
        group.remove(group.live[-1], "kill")
        group.wait_balanced()
        group.remove(group.live[0], "kill")
        group.remove(group.live[0], "kill")
        group.wait_balanced()
        group.remove(group.live[0], "leave")
        group.wait_balanced()
        stopped.signal(signal.SIGCONT)
        group.live.append(stopped)
        harness.until(lambda: lines(stopped, "lost"), "the member to notice its lost partitions")
        group.wait_balanced()
        finish(bus, producer, group)


def test_revokes_only_moved():
    """A rebalance revokes only the partitions that move."""
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, "uniform")
        group.moved = group.kept = 0
        for _ in range(5):
            with ExpectMinimalRevocation(group):
                group.join()
                group.wait_balanced()
        for _ in range(3):
            with ExpectMinimalRevocation(group):
                group.remove(group.live[0], "leave")
                group.wait_balanced()
        with ExpectMinimalRevocation(group):
            group.remove(group.live[0], "kill")
            group.wait_balanced()
        assert group.moved and group.kept, (group.moved, group.kept)
        finish(bus, producer, group)


def test_two_groups():
    """Two groups are independent."""
    with harness.Bus() as bus:
        producer = start(bus)
        groups = [
            Group(bus, producer, "range", "g"),
            Group(bus, producer, "uniform", "h"),
        ]
        for _ in range(3):
            for group in groups:
                group.join()
        for group in groups:
            group.wait_balanced()
        groups[0].remove(groups[0].live[0], "kill")
        state_before = owned(groups[1].live[0]), len(lines(groups[1].live[0], "revoked"))
        groups[0].wait_balanced()
        assert state_before == (owned(groups[1].live[0]), len(lines(groups[1].live[0], "revoked")))
        finish(bus, producer, *groups)


def test_busd_restarts():
    """Members keep their partitions when busd is killed."""
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, "range")
        for _ in range(2):
            group.join()
        group.wait_balanced()
        before = [len(lines(member, "assigned")) for member in group.live]
        bus.kill()
        bus.start()
        for member in group.live:
            member.wait_for_lines("read", 300)
        assert before == [len(lines(member, "assigned")) for member in group.live]
        producer.wait_for_lines("ack", 10)
        group.join()
        group.wait_balanced()
        finish(bus, producer, group)
