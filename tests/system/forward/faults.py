# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward loses and reorders nothing when its link is cut, when it or either cluster is
killed, and when the edge loses power. With --exactly-once, it also repeats nothing.

SHMBUS_ROUNDS repeats the faults in a random order, and SHMBUS_SEED repeats that order."""

import os
import random

import disk
import forwarding
import harness
import pytest
from forwarding import GROUP, ONCE, create, expect, send

END_TXN = 26
ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 1))
SEED = int(os.environ.get("SHMBUS_SEED", random.randrange(1 << 30)))

# A cut outlasts all of these.
TIMEOUTS = {
    "message.timeout.ms": 2000,
    "transaction.timeout.ms": 3000,
    "socket.timeout.ms": 2000,
    "socket.connection.setup.timeout.ms": 3000,
}

pytestmark = forwarding.NEEDS


class Scenario:
    def __init__(self, link, direction, mode):
        self.link, self.direction, self.mode = link, direction, mode
        self.random = random.Random(SEED)
        self.disk = disk.Disk(link.edge)
        self.source, self.target = link.ends(direction)
        self.producers = []
        self.disk.start()
        link.start_center()
        for bus in link.edge, link.center:
            create(bus, "t", "-p", 3)
        # This topic is rejected throughout, because its record has no key.
        create(self.source, "rejected")
        create(self.target, "rejected", "-c", "cleanup.policy=compact")
        send(self.source, "rejected", "a", "-X", "direct=never")
        self.start_forwarder()
        self.start_producer()

    def start_forwarder(self):
        self.forwarder = self.link.forward(
            self.direction, *self.mode, "t", "rejected", properties=TIMEOUTS, env=self.shadowed()
        )

    def shadowed(self):
        return self.link.edge.environment(shadow=self.disk.shadow)

    def start_producer(self):
        settings = "direct=never", "worker.pause_us=10000", "worker.partition=-1"
        self.producers.append(self.source.worker("produce", "t", len(self.producers), 0, *settings))

    def wait_for_progress(self):
        def end():
            return sum(partition["end_offset"] for partition in self.target.partitions("t"))

        goal = end() + self.random.randrange(10, 80)
        self.forwarder.until(lambda _: end() >= goal, "more records at the target")

    def cut(self):
        """Cuts only the way back, so that the center may have what it cannot acknowledge."""
        self.link.hosts.cut(self.link.center, self.link.edge)
        count = self.random.choice((30, 200, 1000)) if ROUNDS > 1 else 300
        self.producers[-1].wait_for_lines("ack", count)
        self.link.hosts.heal()

    def kill_forwarder(self):
        self.forwarder.kill()
        self.start_forwarder()

    def kill_center(self):
        self.link.center.kill()
        self.link.center.start()

    def kill_edge(self):
        self.link.edge.kill()
        self.link.edge.start(env=self.shadowed())

    def lose_power(self):
        self.forwarder.kill()
        self.producers[-1].kill()
        self.disk.lose_power(self.random.randrange(1000))
        self.disk.start()
        self.start_producer()
        self.start_forwarder()

    def check(self):
        repeats = self.direction == "--to" and not self.mode
        forwarding.check_history(self.producers, self.target, repeats)


def faults(direction, *mode):
    with forwarding.link(hosts=True, start=False) as link:
        s = Scenario(link, direction, mode)
        kinds = [s.cut, s.kill_forwarder, s.kill_center, s.kill_edge, s.lose_power] * ROUNDS
        for fault in s.random.sample(kinds, len(kinds)):
            s.wait_for_progress()
            print(f"# seed {SEED}: {fault.__name__}", flush=True)
            fault()
        s.wait_for_progress()
        s.check()


@pytest.mark.needs("ip")
def test_to_at_least_once():
    """--to survives all faults, at least once."""
    faults("--to")


@pytest.mark.needs("ip")
def test_to_exactly_once():
    """--to survives all faults, exactly once."""
    faults("--to", ONCE)


@pytest.mark.needs("ip")
def test_from_exactly_once():
    """--from survives all faults, exactly once."""
    faults("--from")


def reused_offsets(*mode):
    with forwarding.link(start=False) as link:
        edge, center = link.edge, link.center
        edge.settings["flush.interval.ms"] = 3600000
        storage = disk.Disk(edge)
        storage.start()
        link.start_center()
        create(edge, "t")
        create(edge, "memory", "--memory", "4m")
        for topic in "t", "memory":
            send(edge, topic, "ab", "-X", "direct=never")
            edge.busctl("topic", "alter", topic, "-c", "flush.on.ack=false")  # or commits flush
            send(edge, topic, "cd", "-X", "direct=never", "--acks", 1)
        forwarder = link.forward("--to", *mode, "^")
        link.wait_lag(t=0, memory=0)
        assert forwarder.stop() == 0
        if mode:  # only the topic of positions remains
            edge.busctl("group", "delete", GROUP)
        storage.lose_power(0)
        storage.start()
        assert forwarding.values(edge, "t") == list("ab")
        for topic in "t", "memory":
            send(edge, topic, "efghi")
        link.forward("--to", *mode, "^")
        for topic in "t", "memory":
            expect(center, topic, "abcdefghi")


def test_reused_offsets():
    """Offsets that a power loss frees, at least once."""
    reused_offsets()


def test_reused_offsets_exactly_once():
    """Offsets that a power loss frees, exactly once."""
    reused_offsets(ONCE)


def test_unflushed_source():
    """The target commits only what the edge has flushed.

    A producer would send the record again if the power loss took it."""
    with forwarding.link(start=False) as link:
        edge, armed = link.edge, link.edge.directory / "armed"
        edge.settings["flush.interval.ms"] = 3600000
        storage = disk.Disk(edge)
        storage.start(fault="before:fdatasync@/topics/t-0/:1+:delay:2000", when=armed)
        link.start_center()
        create(edge, "t")
        send(edge, "t", "a", "-X", "direct=never")
        send(edge, "t", "b", "-X", "direct=never", "--acks", 1)
        armed.touch()
        forwarder = link.forward("--to", ONCE, "t")
        expect(link.center, "t", "ab")
        forwarder.kill()
        storage.lose_power(0)
        storage.start()
        assert forwarding.values(edge, "t") == list("ab")


def interrupted_commit(arrives):
    """The forwarder dies before the response to EndTxn, and the center keeps no offsets for it."""
    with forwarding.link(relay={"protocol": "SASL_PLAINTEXT"}) as link:

        def on_request(data):
            if data[4:6] != END_TXN.to_bytes(2, "big"):
                return True
            link.relay.passes_responses = False
            return arrives

        create(link.edge, "t")
        send(link.edge, "t", "ab")
        link.relay.on_request = on_request
        forwarder = link.forward("--to", ONCE, "t")
        harness.until(lambda: not link.relay.passes_responses, "a commit")
        expect(link.center, "t", "ab" if arrives else "")
        forwarder.kill()
        link.relay.on_request, link.relay.passes_responses = lambda _: True, True
        assert link.center.json("group", "list") == []
        send(link.edge, "t", "c")
        link.forward("--to", ONCE, "t")
        expect(link.center, "t", "abc")


def test_commit_without_response():
    """A commit without a response is not repeated."""
    interrupted_commit(True)


def test_lost_commit():
    """A commit that has not arrived is repeated."""
    interrupted_commit(False)


# Only a soak test has the time for this.
if ROUNDS > 1:

    @pytest.mark.slow
    @pytest.mark.needs("ip")
    def test_slow_link():
        """A slow link catches up.

        The backlog needs three times the timeout of a transaction."""
        with forwarding.link(hosts=True) as link:
            link.hosts.limit_rate(link.center, "100kbit")
            sent = [forwarding.noise(1333) for _ in range(600)]
            create(link.edge, "t")
            send(link.edge, "t", sent)
            forwarder = link.forward(
                "--to", ONCE, "t", properties={"transaction.timeout.ms": 16000}
            )
            forwarder.until(lambda _: link.lag() == {"t": 0}, "the end of the backlog", 600)
            expect(link.center, "t", sent)
