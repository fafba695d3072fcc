# SPDX-License-Identifier: Apache-2.0
"""A group member controlled by the test, and helpers that poll several members."""

import subprocess

import harness

SETTINGS = {"group.min.session.timeout.ms": 200, "group.initial.rebalance.delay.ms": 0}
MEMBER = (
    "group.id=g",
    "enable.auto.commit=false",
    "metadata.max.age.ms=100",
)


class Member:
    """Wraps tests/system/lib/member and exposes its commands as methods."""

    def __init__(self, bus, *settings, preexec=None, env=None):
        command = [harness.BUILD / "tests/system/lib/member", bus.socket, *MEMBER, *settings]
        self.process = bus.spawn(
            command, "member", env=env or bus.environment(), stdin=subprocess.PIPE, preexec=preexec
        )
        self.owned, self.read, self.events = {}, [], []
        self.commands, self.seen = 0, 0

    def send(self, command):
        """Sends a command without waiting for the result."""
        self.process.popen.stdin.write(f"{command}\n".encode())
        self.process.popen.stdin.flush()
        self.commands += 1

    def receive(self):
        """Returns the output of the commands sent so far. The last line is the status."""
        self.process.until(lambda p: p.count("=") >= self.commands, "a response")
        lines = self.process.lines()[self.seen :]
        self.seen += len(lines)
        return self.record_events(lines)

    def request(self, command):
        self.send(command)
        return self.receive()

    def record_events(self, lines):
        for line in lines:
            word, *rest = line.split()
            key = tuple(rest[:2]) if len(rest) > 1 else None
            if word == "assigned":
                self.owned[key] = int(rest[2])
            elif word in ("revoked", "lost"):
                del self.owned[key]
            elif word == "read":
                self.read.append((rest[0], int(rest[1]), int(rest[2])))

            if word in ("assigned", "revoked", "lost", "stored"):
                self.events.append(line.strip())
        return lines

    def do(self, command):
        """Runs a command that must succeed. Returns its output without the status line."""
        lines = self.request(command)
        assert lines[-1].strip() == "= NONE", (command, lines)
        return lines[:-1]

    def expect_error(self, command, error, *words):
        """Runs a command that must fail with `error` and a message that contains all `words`."""
        last = self.request(command)[-1]
        assert last.startswith(f"= {error} "), (command, last)
        for word in words:
            assert word in last, (word, last)

    def offset(self, command):
        (line,) = self.do(command)
        return int(line.split()[1])

    def epoch(self):
        (line,) = self.do("member")
        return int(line.split()[1])

    def counters(self):
        (line,) = self.do("counters")
        return {name: int(value) for name, value in (w.split("=") for w in line.split()[1:])}

    def partitions(self, topic="t"):
        return sorted(int(p) for name, p in self.owned if name == topic)

    def end(self):
        self.process.popen.stdin.close()
        assert self.process.wait() == 0, self.process.tail()


def poll_until(what, *members):
    """Polls all members until what() is true."""

    def step():
        for member in members:
            member.do("poll 10")
        return what()

    harness.until(step, "settling", detail=lambda: [(m.owned, m.events[-5:]) for m in members])


def poll_until_event(member, word):
    """Polls until the member reports an event that starts with `word`."""
    poll_until(lambda: any(line.startswith(word) for line in member.events), member)


def poll_until_error(member, error, *words):
    """Polls until a poll fails with `error` and `words`."""
    lines = []

    def step():
        lines[:] = member.request("poll 10")
        return not lines[-1].startswith("= NONE")

    harness.until(step, f"{error} from poll", detail=lambda: (lines, member.events))
    assert lines[-1].startswith(f"= {error} "), lines
    for word in words:
        assert word in lines[-1], (word, lines)


def create_topic(bus, name="t", partitions=1, records=0):
    bus.busctl("topic", "create", name, "-p", str(partitions))
    send(bus, name, records)


def send(bus, name, records, partition=0):
    if records:
        text = "".join(f"{n}\n" for n in range(records))
        bus.busctl("produce", name, "-p", str(partition), stdin=text)


def mirror(leader, topic, *members):
    """Sends records to partition 0 until all members have read them and are attached to a mirror.
    Returns the end offset."""

    def step():
        send(leader, topic, 1)
        end = members[0].offset(f"end {topic} 0")
        poll_until(lambda: all(m.offset(f"position {topic} 0") == end for m in members), *members)
        for member in members:
            member.do("poll 10")
        return all("mirror" in member.do(f"path {topic} 0")[0] for member in members) and end

    return harness.until(step, f"a mirror of {topic}")


def start_bus(bus, **settings):
    bus.settings.update(SETTINGS)
    bus.settings.update({key.replace("_", "."): value for key, value in settings.items()})
    bus.start()


def subscribed(bus, *settings, topics="t"):
    member = Member(bus, *settings)
    member.do(f"subscribe {topics}")
    return member
