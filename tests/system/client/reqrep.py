# SPDX-License-Identifier: Apache-2.0
"""Request/reply on one broker and between two, with reqrep.c and with busctl."""

import os
import signal
import struct

import cluster
import harness
import kafka_wire
import tap

PROGRAM = harness.BUILD / "tests/system/client/reqrep"
RETAIN_RECORDS, INVALID_TOPIC = 1026, 17
PATIENT = ("request", "-t", f"{harness.TIMEOUT_S:.0f}s")


def topics(broker):
    return {row["topic"] for row in broker.json("topic", "list")}


def run(scenario, server, client):
    service = f"{scenario}-{client.node}"
    before = topics(server)
    done = client.run(PROGRAM, scenario, service, server.socket, client.socket)
    assert done.returncode == 0, done
    # Some scenarios end a server that has not accepted its requests, as a crash would.
    assert all("closes without an answer" in line for line in done.stderr.splitlines()), done
    created = topics(server) - before - {f"{service}.replies.anna", "__consumer_offsets"}
    assert created == {service, f"{service}.replies"}, created
    server.busctl("topic", "delete", *created)


def wakeups(name, leader, replicas, server, client):
    names = f"{name}.replies", name
    leader.busctl("topic", "create", *names, "-p", 1, "-r", replicas, "--memory", "4m")
    done = client.run(PROGRAM, "wakeups", name, server.socket, client.socket)
    assert done.returncode == 0, done
    leader.busctl("topic", "delete", *names)


def serve(broker, *arguments, env=None):
    command = [broker.program("busctl"), "--socket", broker.socket, "reply", *arguments]
    server = broker.spawn(command, "reply", env=env)
    server.wait_for_line("serving")
    return server


def commands(bus):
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


def group_of_servers(first, second):
    def servers():
        done = second.busctl(*PATIENT, "-f", "%s", "who", stdin="?\n" * 8, check=False)
        assert done.returncode == 0 or "no responders" in done.stderr, done
        return set(done.stdout.split())

    doomed = serve(first, "who", "--", "echo", "first")
    survivor = serve(second, "who", "--", "echo", "second")
    harness.until(lambda: servers() == {"first", "second"}, "replies from both servers")
    doomed.kill()
    assert second.busctl(*PATIENT, "-f", "%s", "who", stdin="?\n" * 8).stdout == "second\n" * 8
    assert survivor.stop() == 0, survivor.tail()


def stopped_requester(bus):
    client = bus.spawn([PROGRAM, "stopped", "stopped", bus.socket, bus.socket], "stopped")
    client.wait_stopped()
    bus.busctl("produce", "stopped", stdin=("x" * 300000 + "\n") * 20)
    client.signal(signal.SIGCONT)
    assert client.wait() == 0, client.tail()


def new_epoch(bus):
    client = bus.spawn([PROGRAM, "new_epoch", "epoch", bus.socket, bus.socket], "epoch")
    client.wait_stopped()
    bus.busctl("topic", "alter", "epoch", "-r", 2)
    client.signal(signal.SIGCONT)
    assert client.wait() == 0, client.tail()


def long_request(bus):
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


def clocks(first, second):
    def shifted(seconds):
        path = first.directory / f"clock{seconds}"
        path.write_bytes(struct.pack("=q", seconds))
        return first.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(path)})

    for seconds in 86400, -86400:
        server, env = serve(first, "clock", "--", "cat", env=shifted(seconds)), shifted(-seconds)
        harness.until(lambda: "clock" in topics(second), "the metadata")
        assert second.busctl(*PATIENT, "clock", "a", env=env).stdout == "a\n"
        server.signal(signal.SIGSTOP)
        server.wait_stopped()
        for _ in range(2):  # the first is then well past its deadline
            late = first.busctl("request", "-t", "250ms", "clock", "b", env=env, check=False)
            harness.expect_failure(late, 1, "may or may not have run")
        server.signal(signal.SIGCONT)
        server.wait_for_line("have expired")
        assert first.busctl(*PATIENT, "clock", "c").stdout == "c\n" and server.stop() == 0


def quiet_service(bus):
    server = serve(bus, "quiet")
    bus.busctl(*PATIENT, "quiet", stdin="ping\n" * 20)
    files = [file for root in bus.shm_directories() for file in root.glob("**/quiet*/*")]
    used = sum(file.stat().st_blocks * 512 for file in files)
    assert 0 < used <= 1 << 20 and server.stop() == 0, (used, files)


def lease_needs_service(bus):
    def retain(topic):
        body = b"\0" + bytes([len(topic) + 1]) + topic + struct.pack(">iqqb", 0, 1, 0, 0)
        with kafka_wire.Client(str(bus.socket)) as client:
            return struct.unpack_from(">h", client.request(RETAIN_RECORDS, 0, body).raw, -27)[0]

    bus.busctl("topic", "create", "frames", "-r", 1, "--memory", "4m")
    assert (retain(b"quiet"), retain(b"frames")) == (0, INVALID_TOPIC)


def await_known_readers(bus):
    """A broker that has just started assumes that every topic has readers."""
    bus.busctl("topic", "create", "unread", "unread.replies", "-r", 1, "--memory", "4m")
    command = "request", "-t", "50ms", "unread", "a"
    harness.until(lambda: "no responders" in bus.busctl(*command, check=False).stderr, "readers")


def slow_link():
    """The link takes longer for the requests that wait in a burst than their leases last."""
    if os.environ.get("SANITIZED") == "yes":
        raise tap.Skip("a sanitizer interferes")  # it would add to the delay of the link
    with cluster.Cluster(2, hosts=True, settings={"cluster.auto.rebalance": "false"}) as brokers:
        server, client = brokers
        brokers.limit_rate(server, "20mbit")
        run("bursts", server, client)


def bench(bus):
    before = topics(bus)
    (row,) = bus.json("bench", "request", "--count", 20, "--runs", 1)
    assert row["sleeping_p99_ns"] >= row["sleeping_p50_ns"] > 0 and topics(bus) == before, row
    (row,) = bus.json("bench", "request", "--callers", 3, "--count", 20, "--runs", 1)
    assert row["callers"] == 3 and row["requests_per_s"] > 0 and topics(bus) == before, row


with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
    a, b = brokers
    for where, broker in ("locally", a), ("between brokers", b):
        tap.run(f"each request gets its own reply once, {where}", run, "many_in_flight", a, broker)
        tap.run(f"timeouts and remote errors, {where}", run, "failures", a, broker)
        tap.run(f"an answered request never runs again, {where}", run, "answered_once", a, broker)
        tap.run(f"nor one with a late reply, {where}", run, "late_reply", a, broker)
        tap.run(f"bursts of requests and replies wait, {where}", run, "bursts", a, broker)
        tap.run(f"a full buffer rejects a request, {where}", run, "full_buffer", a, broker)
    tap.run("a request that the leader rejects has not run", run, "rejected", a, b)
    tap.run("a request is kept before it is acknowledged", run, "late_acknowledgement", a, b)
    tap.run("a requester opens before its service exists", run, "early_requester", a, b)
    for name, where, *setup in (
        ("direct", "locally", a, 1, a, a),
        ("produced", "if the server writes via the broker", a, 1, b, a),
        ("mirrored", "on a broker without a replica", a, 1, a, b),
        ("copied-a", "on one replica", a, 2, a, a),
        ("copied-b", "on the other", a, 2, a, b),
    ):
        tap.run(f"a reply wakes only its requester, {where}", wakeups, name, *setup)
    tap.run("a reply arrives even without its wake-up", run, "missed_wakeup", a, a)
    await_known_readers(a)
    for where, broker in ("locally", a), ("between brokers", b):
        tap.run(f"no responders, {where}", run, "no_responders", a, broker)
    tap.run("a stopped requester delays others briefly, and gets an error", stopped_requester, a)
    tap.run("a long request neither stops the others nor counts as lost", long_request, a)
    tap.run("a deleted request ends even without a timeout", run, "abandoned", a, a)
    tap.run("so does one whose reply is deleted", run, "deleted_reply", a, a)
    tap.run("even if no reply follows the deleted one", run, "deleted_last_reply", a, a)
    tap.run("or if the reply topic is deleted", run, "recreated_reply_topic", a, a)
    tap.run("a new leader epoch repeats no answered request", new_epoch, a)
    tap.run("nor does a late delivery", run, "late_delivery", a, a)
    tap.run("a request that may have been answered is logged", run, "overwritten_reply", a, a)
    tap.run("deadlines follow the leader's clock", clocks, a, b)
    tap.run("a quiet service takes less than a megabyte", quiet_service, a)
    tap.run("only the topics of a service have leases", lease_needs_service, a)
    tap.run("replies go only to the topics of the service", run, "reply_topics", a, b)
    tap.run("busctl request and reply", commands, a)
    tap.run("servers share the requests, and take over from one that dies", group_of_servers, a, b)
    tap.run("busctl bench request", bench, a)
tap.run("a burst on a slow link does not delay the renewal of its leases", slow_link)
tap.done()
