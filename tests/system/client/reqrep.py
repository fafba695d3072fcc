# SPDX-License-Identifier: Apache-2.0
"""Request/reply on one broker and between two, with reqrep.c and with busctl."""

import signal

import cluster
import harness
import tap

PROGRAM = harness.BUILD / "tests/system/client/reqrep"
PATIENT = ("request", "-t", f"{harness.TIMEOUT_S:.0f}s")


def topics(broker):
    return {row["topic"] for row in broker.json("topic", "list")}


def run(scenario, server, client):
    service = f"{scenario}-{client.node}"
    before = topics(server)
    done = client.run(PROGRAM, scenario, service, server.socket, client.socket)
    assert done.returncode == 0 and not done.stderr, done
    created = topics(server) - before - {f"{service}.replies.anna"}
    assert created == {service, f"{service}.replies"}, created
    server.busctl("topic", "delete", *created)


def serve(broker, *arguments):
    command = [broker.program("busctl"), "--socket", broker.socket, "reply", *arguments]
    server = broker.spawn(command, "reply")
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


def bench(bus):
    before = topics(bus)
    (row,) = bus.json("bench", "request", "--count", 20, "--runs", 1)
    assert row["sleeping_p99_ns"] >= row["sleeping_p50_ns"] > 0 and topics(bus) == before, row


with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
    a, b = brokers
    for where, broker in ("locally", a), ("between brokers", b):
        tap.run(f"each request gets its own reply once, {where}", run, "many_in_flight", a, broker)
        tap.run(f"timeouts and remote errors, {where}", run, "failures", a, broker)
        tap.run(f"no responders, {where}", run, "no_responders", a, broker)
    tap.run("replies go only to the topics of the service", run, "reply_topics", a, b)
    tap.run("busctl request and reply", commands, a)
    tap.run("servers share the requests, and take over from one that dies", group_of_servers, a, b)
    tap.run("busctl bench request", bench, a)
tap.done()
