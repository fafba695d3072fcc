# SPDX-License-Identifier: Apache-2.0
"""Request/reply on one broker and between two, with reqrep.c and with busctl."""

import os
import signal
import struct

import cluster
import harness
import kafka_wire
import pytest

PROGRAM = harness.BUILD / "tests/system/client/reqrep"
RETAIN_RECORDS, INVALID_TOPIC = 1026, 17
PATIENT = ("request", "-t", f"{harness.TIMEOUT_S:.0f}s")


on_either_broker = pytest.mark.parametrize("where", ["locally", "between brokers"])


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as shared:
        yield shared


@pytest.fixture(scope="module")
def bus(brokers):
    """The first broker, once it knows which topics have readers. A broker that has just started
    assumes that every topic has some."""
    first = brokers.node(1)
    first.busctl("topic", "create", "unread", "unread.replies", "-r", 1, "--memory", "4m")
    command = "request", "-t", "50ms", "unread", "a"
    harness.until(lambda: "no responders" in first.busctl(*command, check=False).stderr, "readers")
    return first


@pytest.fixture
def remote(brokers):
    return brokers.node(2)


@pytest.fixture
def client(brokers, where):
    """The broker of the requester, if that of the server is the first."""
    return brokers.node(1 if where == "locally" else 2)


def topics(broker):
    return {row["topic"] for row in broker.json("topic", "list")}


# Parts of the lines that libbus prints about the problem that a scenario causes.
WARNINGS = {
    "bursts": ["records are waiting"],  # on a machine so slow that a burst lasts for seconds
    "failures": ["skipping requests"],
    "rejected": ["max.message.bytes"],
    "deleted_reply": ["skipped offsets"],
    "deleted_last_reply": ["skipped offsets"],
}


def run(scenario, server, client):
    service = f"{scenario}-{client.node}"
    before = topics(server)
    done = client.run(PROGRAM, scenario, service, server.socket, client.socket)
    assert done.returncode == 0, done
    # Some scenarios end a server that has not accepted its requests, as a crash would.
    warnings = "closes without an answer", *WARNINGS.get(scenario, [])
    for line in done.stderr.splitlines():
        assert any(warning in line for warning in warnings), (line, done)
    created = topics(server) - before - {f"{service}.replies.anna", "__consumer_offsets"}
    assert created == {service, f"{service}.replies"}, created
    server.busctl("topic", "delete", *created)


@on_either_broker
def test_many_in_flight(brokers, client):
    """Each request gets its own reply once, {where}."""
    run("many_in_flight", brokers.node(1), client)


@on_either_broker
def test_failures(brokers, client):
    """Timeouts and remote errors are reported, {where}."""
    run("failures", brokers.node(1), client)


@on_either_broker
def test_answered_once(brokers, client):
    """An answered request never runs again, {where}."""
    run("answered_once", brokers.node(1), client)


@on_either_broker
def test_late_reply(brokers, client):
    """A request with a late reply never runs again, {where}."""
    run("late_reply", brokers.node(1), client)


@on_either_broker
def test_bursts(brokers, client):
    """Bursts of requests and replies wait, {where}."""
    run("bursts", brokers.node(1), client)


@on_either_broker
def test_full_buffer(brokers, client):
    """A full buffer rejects a request, {where}."""
    run("full_buffer", brokers.node(1), client)


def test_held_answers(brokers):
    """An answer waits for its queued reply, and delays no other request."""
    run("held_answers", brokers.node(1), brokers.node(1))


@pytest.mark.direct
def test_passed_replies(brokers):
    """A requester does not read the replies to others, unless their marks are wrong."""
    run("passed_replies", brokers.node(1), brokers.node(1))


@pytest.mark.direct
def test_shared_channel(brokers):
    """One of two requesters on a channel takes another one."""
    run("shared_channel", brokers.node(1), brokers.node(1))


@pytest.mark.direct
def test_own_pin(brokers):
    """One of many requesters reuses a file without busd, and its last reply stays valid."""
    run("own_pin", brokers.node(1), brokers.node(1))


def test_held_receipt(brokers):
    """A receipt waits for its private reply."""
    run("held_receipt", brokers.node(1), brokers.node(1))


def test_failed_reply(brokers):
    """A reply that fails for good is logged, and its request is accepted."""
    run("failed_reply", brokers.node(1), brokers.node(1))


def test_failed_receipt(brokers):
    """A receipt that fails is not logged as a reply that could not be delivered."""
    run("failed_receipt", brokers.node(1), brokers.node(1))


def test_closed_responder(brokers):
    """A request is repeated if its reply was still queued when its responder closed."""
    run("closed_responder", brokers.node(1), brokers.node(1))


def test_overtaken(brokers):
    """Requests that have overtaken a slow one do not run again."""
    run("overtaken", brokers.node(1), brokers.node(1))


def test_overtaken_by_other(brokers):
    """Requests that have overtaken the slow one of another server do not run again."""
    run("overtaken_by_other", brokers.node(1), brokers.node(1))


def test_rejected(brokers):
    """A request that the leader rejects has not run."""
    run("rejected", *brokers)


def test_late_acknowledgement(brokers):
    """A request is kept before it is acknowledged."""
    run("late_acknowledgement", *brokers)


def test_early_requester(brokers):
    """A requester opens before its service exists."""
    run("early_requester", *brokers)


# The service, its replication factor, and the brokers of the server and of the requester.
WAKEUPS = {
    "locally": ("direct", 1, 1, 1),
    "if the server writes via the broker": ("produced", 1, 2, 1),
    "on a broker without a replica": ("mirrored", 1, 1, 2),
    "on one replica": ("copied-a", 2, 1, 1),
    "on the other": ("copied-b", 2, 1, 2),
}


@pytest.mark.parametrize("where", WAKEUPS, ids=lambda where: WAKEUPS[where][0])
def test_wakeups(brokers, where):
    """A reply wakes only its requester, {where}."""
    name, replicas, *nodes = WAKEUPS[where]
    leader, server, client = map(brokers.node, (1, *nodes))
    names = f"{name}.replies", name
    leader.busctl("topic", "create", *names, "-p", 1, "-r", replicas, "--memory", "4m")
    done = client.run(PROGRAM, "wakeups", name, server.socket, client.socket)
    assert done.returncode == 0, done
    leader.busctl("topic", "delete", *names)


@pytest.mark.direct
def test_missed_wakeup(brokers):
    """A reply arrives even without its wake-up."""
    run("missed_wakeup", brokers.node(1), brokers.node(1))


@on_either_broker
def test_no_responders(bus, client):
    """A request without responders fails, {where}."""
    run("no_responders", bus, client)


def serve(broker, *arguments, env=None):
    command = [broker.program("busctl"), "--socket", broker.socket, "reply", *arguments]
    server = broker.spawn(command, "reply", env=env)
    server.wait_for_line("serving")
    return server


def test_stopped_requester(bus):
    """A stopped requester delays others briefly, and gets an error."""
    client = bus.spawn([PROGRAM, "stopped", "stopped", bus.socket, bus.socket], "stopped")
    client.wait_stopped()
    bus.busctl("produce", "stopped", stdin=("x" * 300000 + "\n") * 20)
    client.signal(signal.SIGCONT)
    assert client.wait() == 0, client.tail()


def test_long_request(bus):
    """A long request neither stops the others nor counts as lost."""
    gate = bus.directory / "gate"
    os.mkfifo(gate)
    slow = serve(bus, "-c", 1, "long", "--", "cat", gate)
    waiting = bus.spawn([bus.program("busctl"), "--socket", bus.socket, *PATIENT, "long", "a"], "a")
    with open(gate, "w") as reply:
        fast = serve(bus, "long")
        bus.busctl(*PATIENT, "-f", "%o", "long", stdin=("x" * 300000 + "\n") * 20)
        reply.write("done")
    assert waiting.wait() == slow.wait() == 0 and waiting.out() == "done\n", waiting.tail()
    assert "deleted unfinished" not in bus.busctl("health", check=False).stdout
    assert fast.stop() == 0, fast.tail()


def test_expired_request(bus):
    """Requests that retention deletes before a server has taken them are no loss for health."""
    server = serve(bus, "expiring")
    bus.busctl(*PATIENT, "expiring", "a")

    server.signal(signal.SIGSTOP)
    server.wait_stopped()
    bus.busctl("produce", "expiring", stdin=("x" * 300000 + "\n") * 40)
    server.signal(signal.SIGCONT)
    bus.busd.wait_for_line("share group expiring: .* deleted before")

    bus.busctl(*PATIENT, "expiring", "b")
    assert "expiring" not in bus.problem("unread_records_deleted")
    assert server.stop() == 0, server.tail()


def test_abandoned(bus):
    """A deleted request ends even without a timeout."""
    run("abandoned", bus, bus)


def test_unreadable_reply(bus):
    """A requester that cannot read its replies does not stop the service for the others."""
    run("unreadable_reply", bus, bus)


def test_deleted_reply(bus):
    """A request whose reply is deleted ends even without a timeout."""
    run("deleted_reply", bus, bus)


def test_deleted_last_reply(bus):
    """A request whose reply is deleted ends even if no reply follows."""
    run("deleted_last_reply", bus, bus)


def test_recreated_reply_topic(bus):
    """A request ends if the reply topic is deleted."""
    run("recreated_reply_topic", bus, bus)


def test_new_epoch(bus):
    """A new leader epoch repeats no answered request."""
    client = bus.spawn([PROGRAM, "new_epoch", "epoch", bus.socket, bus.socket], "epoch")
    client.wait_stopped()
    bus.busctl("topic", "alter", "epoch", "-r", 2)
    client.signal(signal.SIGCONT)
    assert client.wait() == 0, client.tail()


def test_late_delivery(bus):
    """A late delivery repeats no answered request."""
    run("late_delivery", bus, bus)


def test_overwritten_reply(bus):
    """A request that may have been answered is logged."""
    run("overwritten_reply", bus, bus)


def test_clocks(bus, remote):
    """Deadlines follow the leader's clock."""

    def shifted(seconds):
        path = bus.directory / f"clock{seconds}"
        path.write_bytes(struct.pack("=q", seconds))
        return bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(path)})

    for seconds in 86400, -86400:
        server, env = serve(bus, "clock", "--", "cat", env=shifted(seconds)), shifted(-seconds)
        harness.until(lambda: "clock" in topics(remote), "the metadata")
        assert remote.busctl(*PATIENT, "clock", "a", env=env).stdout == "a\n"
        server.signal(signal.SIGSTOP)
        server.wait_stopped()
        for _ in range(2):  # the first is then well past its deadline
            late = bus.busctl("request", "-t", "250ms", "clock", "b", env=env, check=False)
            harness.expect_failure(late, 1, "may or may not have run")
        server.signal(signal.SIGCONT)
        server.wait_for_line("have expired")
        assert bus.busctl(*PATIENT, "clock", "c").stdout == "c\n" and server.stop() == 0


@pytest.mark.step
def test_quiet_service(bus):
    """A quiet service takes less than a megabyte."""
    server = serve(bus, "quiet")
    bus.busctl(*PATIENT, "quiet", stdin="ping\n" * 20)
    files = [file for root in bus.shm_directories() for file in root.glob("**/quiet*/*")]
    used = sum(file.stat().st_blocks * 512 for file in files)
    assert 0 < used <= 1 << 20 and server.stop() == 0, (used, files)


@pytest.mark.step
def test_lease_needs_service(bus):
    """Only the topics of a service have leases."""

    def retain(topic):
        body = b"\0" + bytes([len(topic) + 1]) + topic + struct.pack(">iqqb", 0, 1, 0, 0)
        with kafka_wire.Client(str(bus.socket)) as client:
            return struct.unpack_from(">h", client.request(RETAIN_RECORDS, 0, body).raw, -27)[0]

    bus.busctl("topic", "create", "frames", "-r", 1, "--memory", "4m")
    assert (retain(b"quiet"), retain(b"frames")) == (0, INVALID_TOPIC)


def test_reply_topics(bus, remote):
    """Replies go only to the topics of the service."""
    run("reply_topics", bus, remote)


def test_commands(bus):
    """busctl request gets the replies of busctl reply."""
    harness.expect_failure(bus.busctl("request", "shout", "a", check=False), 1, "does not exist")
    server = serve(bus, "shout", "--", "sh", "-c", "tr a-z A-Z | grep -v BAD")
    assert bus.busctl(*PATIENT, "-f", "%s", "shout", "a", "b").stdout == "A\nB\n"
    assert bus.busctl(*PATIENT, "-f", "%s", "shout", stdin="c\nd\n").stdout == "C\nD\n"
    (reply,) = bus.json(*PATIENT, "-w", "shout", stdin="e\nf\n")
    assert reply["value"] == "E\nF\n", reply
    bus.busctl("produce", "shout", stdin="not a request\n")
    server.wait_for_line("kafka_correlationId")
    harness.expect_failure(bus.busctl(*PATIENT, "shout", "bad", check=False), 1, "status 1")
    server.signal(signal.SIGINT)
    assert server.wait() == 0, server.tail()
    harness.expect_failure(bus.busctl(*PATIENT, "shout", "a", check=False), 1, "no responders")
    server = serve(bus, "-c", 1, "echo")
    assert bus.busctl(*PATIENT, "echo", "same").stdout == "same\n" and server.wait() == 0


def test_group_of_servers(bus, remote):
    """Servers share the requests, and take over from one that dies."""

    def servers():
        done = remote.busctl(*PATIENT, "-f", "%s", "who", stdin="?\n" * 8, check=False)
        assert done.returncode == 0 or "no responders" in done.stderr, done
        return set(done.stdout.split())

    doomed = serve(bus, "who", "--", "echo", "first")
    survivor = serve(remote, "who", "--", "echo", "second")
    harness.until(lambda: servers() == {"first", "second"}, "replies from both servers")
    doomed.kill()
    assert remote.busctl(*PATIENT, "-f", "%s", "who", stdin="?\n" * 8).stdout == "second\n" * 8
    assert survivor.stop() == 0, survivor.tail()


def test_bench(bus):
    """busctl bench request measures, and leaves no topic."""
    before = topics(bus)
    (row,) = bus.json("bench", "request", "--count", 20, "--runs", 1)
    assert row["sleeping_p99_ns"] >= row["sleeping_p50_ns"] > 0 and topics(bus) == before, row
    (row,) = bus.json("bench", "request", "--callers", 3, "--count", 20, "--runs", 1)
    assert row["callers"] == 3 and row["requests_per_s"] > 0 and topics(bus) == before, row


@pytest.mark.unsanitized  # a sanitizer would add to the delay of the link
def test_slow_link():
    """A burst on a slow link does not delay the renewal of its leases.

    The link takes longer for the requests that wait in a burst than their leases last."""
    with cluster.Cluster(2, hosts=True, settings={"cluster.auto.rebalance": "false"}) as brokers:
        server, client = brokers
        brokers.limit_rate(server, "20mbit")
        run("bursts", server, client)
