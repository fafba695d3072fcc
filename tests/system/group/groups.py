# SPDX-License-Identifier: Apache-2.0
"""Tests libbus consumer groups on four partitions, growing from one to six members and back.

Members join, leave, and are killed or stopped, and busd is killed. Every record is processed, no
record is processed by two members of one generation, and a cooperative rebalance revokes only
the partitions that move."""

import collections
import signal

import checker
import harness
import tap

PARTITIONS = 4
SESSION_MS = 2000
SETTINGS = {"group.min.session.timeout.ms": 500, "group.initial.rebalance.delay.ms": 0}
MEMBER = (
    "auto.offset.reset=earliest",
    f"session.timeout.ms={SESSION_MS}",
    "heartbeat.interval.ms=200",
    "auto.commit.interval.ms=200",
)


class Group:
    """A consumer group on a topic with a running producer."""

    def __init__(self, bus, producer, strategy, name="g"):
        self.bus, self.producer, self.strategy, self.name = bus, producer, strategy, name
        self.live, self.all = [], []

    def join(self, *settings):
        member = self.bus.worker(
            "group",
            "t",
            len(self.all),
            0,
            *MEMBER,
            f"group.id={self.name}",
            f"partition.assignment.strategy={self.strategy}",
            *settings,
        )
        self.live.append(member)
        self.all.append(member)
        return member

    def part(self, member, how):
        self.live.remove(member)
        if how == "leave":
            assert member.stop() == 0, member.tail()
        elif how == "kill":
            member.kill()
        else:
            member.signal(signal.SIGSTOP)
            member.stopped()

    def is_stable(self):
        """Returns true once all live members have joined. Their output cannot tell that from
        being idle."""
        rows = [row for row in self.bus.json("group", "list") if row["group"] == self.name]
        return [(row["state"], row["members"]) for row in rows] == [("Stable", len(self.live))]

    def balanced(self):
        """Waits until the partitions are assigned evenly to the live members."""

        def even():
            shares = [owned(member) for member in self.live]
            least, rest = divmod(PARTITIONS, len(shares))
            sizes = sorted(len(share) for share in shares)
            want = sorted([least + 1] * rest + [least] * (len(shares) - rest))
            return sizes == want and set().union(*shares) == set(range(PARTITIONS))

        harness.until(even, "an even assignment", detail=lambda: [sorted(owned(m)) for m in self.live])

    def finish(self):
        """Waits until everything is read, then checks for errors and for overlapping ownership."""
        acked = {tuple(map(int, line.split()[3:5])) for line in lines(self.producer, "ack")}

        def read():
            seen = {place for member in self.all for place in reads(member)}
            return acked <= seen

        harness.until(read, "every record to be processed")
        for member in list(self.live):
            self.part(member, "leave")
        for member in self.all:
            assert not lines(member, "torn") and not lines(member, "error"), member.tail()
            spans(member)
        one_reader_a_generation(self.all)
        wrong = checker.judge(history(self), complete=["the group"])
        assert not wrong, wrong[:9]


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


def once(group):
    """Asserts that no record was read twice. Members that leave cleanly commit before a
    revocation."""
    seen = [place for member in group.all for place in reads(member)]
    assert len(seen) == len(set(seen)), "a record was processed twice"


def spans(member):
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
    told = checker.History()
    told.add_producer(group.producer.lines())
    everything = set()
    for member in group.all:
        turns = collections.Counter()
        for line in member.lines():
            word, *rest = line.split()
            if word == "assigned":
                turns[rest[0]] += 1
            elif word == "read":
                told.add_consumer(f"{member.name}, partition {rest[0]}, assignment {assignment_counts[rest[0]]}", [line])
                everything.add(tuple(map(int, rest)))
    told.reads["the group"] = sorted(everything)
    return told


def one_reader_a_generation(members):
    """Asserts that a partition has at most one reader in each generation."""
    readers = collections.defaultdict(set)
    for member in members:
        generation = None
        for line in member.lines():
            word, *rest = line.split()
            if word == "generation":
                generation = int(rest[0])
            elif word == "read":
                readers[generation, int(rest[0])].add(member.name)
    assert None not in [generation for generation, _ in readers] and readers
    doubled = {place: names for place, names in readers.items() if len(names) > 1}
    assert not doubled, doubled


class Undisturbed:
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
            gone = {int(line.split()[1]) for line in member.lines()[seen:] if line.startswith(("revoked", "lost"))}
            stays = partitions & owned(member)
            assert not gone & stays, (member.name, partitions, owned(member), gone)
            moved, kept = moved + len(gone), kept + len(stays)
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


def up_and_down(group):
    for _ in range(6):
        group.join()
        group.balanced()
    while len(group.live) > 1:
        group.part(group.live[0], "leave")
        group.balanced()


def one_to_six_and_back(strategy):
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, strategy)
        up_and_down(group)
        finish(bus, producer, group)
        once(group)


def only_what_moves_stops():
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, "cooperative-sticky")
        group.moved = group.kept = 0
        for _ in range(5):
            with Undisturbed(group):
                group.join()
                group.balanced()
        for _ in range(3):
            with Undisturbed(group):
                group.part(group.live[0], "leave")
                group.balanced()
        with Undisturbed(group):
            group.part(group.live[0], "kill")
            group.balanced()
        assert group.moved and group.kept, (group.moved, group.kept)
        finish(bus, producer, group)


def side_by_side():
    with harness.Bus() as bus:
        producer = start(bus)
        groups = [Group(bus, producer, "range", "g"), Group(bus, producer, "cooperative-sticky", "h")]
        for _ in range(3):
            for group in groups:
                group.join()
        for group in groups:
            group.balanced()
        groups[0].part(groups[0].live[0], "kill")
        calm = owned(groups[1].live[0]), len(lines(groups[1].live[0], "revoked"))
        groups[0].balanced()
        assert calm == (owned(groups[1].live[0]), len(lines(groups[1].live[0], "revoked")))
        finish(bus, producer, *groups)


def killed_and_stopped(strategy):
    """Shrinks from six members to one, two at a time. A stopped member resumes after its
    partitions were reassigned."""
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, strategy)
        for _ in range(6):
            group.join()
        harness.until(group.is_stable, "all members to join")
        group.balanced()
        stopped = next(member for member in group.live if owned(member))
        group.part(stopped, "stop")
        group.part(group.live[-1], "kill")
        group.balanced()
        group.part(group.live[0], "kill")
        group.part(group.live[0], "kill")
        group.balanced()
        group.part(group.live[0], "leave")
        group.balanced()
        stopped.signal(signal.SIGCONT)
        group.live.append(stopped)
        harness.until(lambda: lines(stopped, "lost"), "the member to notice its lost partitions")
        group.balanced()
        finish(bus, producer, group)


def busd_restarts():
    with harness.Bus() as bus:
        producer = start(bus)
        group = Group(bus, producer, "range")
        for _ in range(2):
            group.join()
        group.balanced()
        before = [len(lines(member, "assigned")) for member in group.live]
        bus.kill()
        bus.start()
        for member in group.live:
            member.told("read", 300)
        assert before == [len(lines(member, "assigned")) for member in group.live]
        producer.told("ack", 10)
        group.join()
        group.balanced()
        finish(bus, producer, group)


for name in ("range", "roundrobin", "sticky", "cooperative-sticky"):
    tap.run(f"{name}: 1 to 6 and back to 1, every record once", one_to_six_and_back, name)
    tap.run(f"{name}: from 6 to 1 by kills and stops", killed_and_stopped, name)
tap.run("a cooperative rebalance revokes only the partitions that move", only_what_moves_stops)
tap.run("two groups are independent", side_by_side)
tap.run("members keep their partitions when busd is killed", busd_restarts)
tap.done()
