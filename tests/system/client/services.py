# SPDX-License-Identifier: Apache-2.0
"""A service outlives any one host of three, and no failure makes an answered request run again."""

import re
import signal

import cluster
import harness
import tap

PROGRAM = harness.BUILD / "tests/system/client/reqrep"
GUIDE = (harness.SOURCE / "docs/how-to/services.md").read_text()


def serve(broker, service, *command):
    busctl = [broker.program("busctl"), "--socket", broker.socket]
    server = broker.spawn([*busctl, "reply", service, *command], "reply")
    server.wait_for_line("serving")
    return server


def create(service):
    assert serve(a, service).stop() == 0


def replicas(service):
    topics = service, f"{service}.replies"
    return [sorted(brokers.partition(topic, via=a)["replicas"]) for topic in topics]


def follow_guide(verb):
    commands = re.findall(rf"^    shmbusctl (topic {verb} shout.*)$", GUIDE, re.M)
    assert commands
    for command in commands:
        a.busctl(*command.split())


def replication_factor():
    create("older")
    assert replicas("older") == [[1], [1]]
    assert "witness" in a.busd.err(), a.busd.tail()

    brokers.add()
    brokers.wait_healthy()
    create("newer")
    assert replicas("newer") == [[1, 2, 3]] * 2
    a.busctl("topic", "delete", "older", "older.replies", "newer", "newer.replies")


def guide():
    follow_guide("create")
    server = serve(a, "shout")
    assert replicas("shout") == [[1], [1]]

    follow_guide("alter")
    assert replicas("shout") == [[1, 2, 3]] * 2
    assert ask(b, "shout", ["hello"]) == ["hello"] and server.stop() == 0


def burst(service, topic, fault):
    """The leader of `topic` fails while the requests fill their topic, and more are waiting."""
    create(service)
    brokers.wait_healthy()
    leader = brokers.leader(topic)
    server, client = brokers.others(leader)
    if brokers.leader(service) is server:  # a local leader is the harder case for the leases
        server, client = client, server

    process = client.spawn([PROGRAM, "fail_over", service, server.socket, client.socket], service)
    process.wait_for_line("in the burst")
    leader.busd.signal(fault)
    process.signal(signal.SIGUSR1)
    status = process.wait()

    leader.kill()
    leader.start()
    assert status == 0, process.tail()


def ask(broker, service, values):
    timeout = f"{harness.TIMEOUT_S:.0f}s"
    return broker.busctl("request", "-t", timeout, service, *values).stdout.split()


def power_loss():
    if not harness.has_mount_namespaces():
        raise tap.Skip("creating a mount namespace requires root")
    runs = a.directory / "runs"
    handler = "--", "sh", "-c", f"xargs echo | tee -a {runs}"
    before, after = ([f"{when}-{n}" for n in range(5)] for when in ("before", "after"))
    server = serve(a, "power", *handler)
    brokers.wait_healthy()
    assert ask(b, "power", before) == before

    for broker in brokers:
        broker.busd.signal(signal.SIGSTOP)
    server.kill()
    for broker in brokers:
        broker.kill()
        broker.remove_shared_memory()
    for broker in brokers:
        broker.start(preexec=harness.fake_reboot(broker.directory))
    brokers.wait_healthy()

    # These reuse the offsets of the first requests, which the group has stored as finished.
    server = serve(b, "power", *handler)
    assert ask(a, "power", after) == after
    assert server.stop() == 0 and runs.read_text().split() == before + after


with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
    a, b = brokers
    tap.run("a new service has one replica with two brokers, and then three", replication_factor)
    tap.run("the guide chooses one replica, and converts a running service", guide)
    tap.run("a burst outlives the leader of the requests", burst, "q", "q", signal.SIGKILL)
    tap.run("and a frozen leader of the replies", burst, "r", "r.replies", signal.SIGSTOP)
    tap.run("after a power loss of all hosts, only new requests run", power_loss)
tap.done()
