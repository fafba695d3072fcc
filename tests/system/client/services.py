# SPDX-License-Identifier: Apache-2.0
"""A service outlives any one host of three, and no failure makes an answered request run again."""

import re
import shutil
import signal

import cluster
import harness
import pytest

PROGRAM = harness.BUILD / "tests/system/client/reqrep"
GUIDE = (harness.SOURCE / "docs/services.md").read_text()

brokers = cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"})


def serve(broker, service, *command):
    busctl = [broker.program("busctl"), "--socket", broker.socket]
    server = broker.spawn([*busctl, "reply", service, *command], "reply")
    server.wait_for_line("serving")
    return server


def ask(broker, service, values):
    timeout = f"{harness.TIMEOUT_S:.0f}s"
    return broker.busctl("request", "-t", timeout, service, *values).stdout.split()


def count_stores(broker):
    return sum(each["end_offset"] for each in broker.partitions("__consumer_offsets"))


def wait_backlog(broker, service, jobs):
    def counts():
        rows = broker.json("queue", "list", check=False)
        return [(row["waiting"], row["running"]) for row in rows if row["queue"] == service]

    harness.until(lambda: counts() == [(jobs, 0)], f"{jobs} waiting requests", detail=counts)


def serve_and_record(broker, service, padding=0):
    """Returns a server, and the file to which it appends each request that it runs."""
    runs = broker.directory / f"{service}.runs"
    script = f"head -n 1 | xargs echo | tee -a {runs}; head -c {padding} /dev/zero | tr -c x ' '"
    return serve(broker, service, "--", "sh", "-c", script), runs


def call_without_stores(broker, service, values):
    """Each count is right, although the leader stores nothing."""
    assert ask(broker, service, values[:1]) == values[:1]
    wait_backlog(broker, service, 0)

    before = count_stores(broker)
    for value in values[1:]:
        assert ask(broker, service, [value]) == [value]
        wait_backlog(broker, service, 0)
    assert count_stores(broker) - before < len(values) / 2


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as single:
        single.start()
        yield single


def test_no_stores(bus):
    """A service stores nothing for a request, and a kill repeats none."""
    server, runs = serve_and_record(bus, "spare")
    values = [f"v{n}" for n in range(10)]
    call_without_stores(bus, "spare", values)

    server.signal(signal.SIGSTOP)
    bus.kill()
    bus.start()
    server.signal(signal.SIGCONT)
    assert ask(bus, "spare", ["last"]) == ["last"]
    wait_backlog(bus, "spare", 0)
    assert server.stop() == 0 and runs.read_text().split() == values + ["last"], server.tail()

    wait_backlog(bus, "spare", 0)
    bus.busctl("produce", "spare", stdin="a\nb\n")
    wait_backlog(bus, "spare", 2)


def test_overwritten_receipts(bus):
    """A service stores its progress as the replies are overwritten.

    The replies fill their topic, so only a Store can show that the first requests have run."""
    server, _ = serve_and_record(bus, "wordy", padding=600000)
    assert ask(bus, "wordy", ["first"]) == ["first"]
    before = count_stores(bus)
    values = [f"v{n}" for n in range(8)]
    assert ask(bus, "wordy", values) == values
    harness.until(lambda: count_stores(bus) > before, "a Store", seconds=30)
    assert server.stop() == 0


def test_overwritten_requests(bus):
    """Answered requests are not reported as lost after a kill.

    The stored state lacks answered requests that the log has deleted, which is no loss."""
    server, runs = serve_and_record(bus, "large")
    bus.busctl("request", "-t", "60s", "-f", "%o", "large", stdin=("x" * 100000 + "\n") * 50)
    assert bus.partitions("large")[0]["start_offset"] > 0
    bus.busd.signal(signal.SIGSTOP)
    server.kill()
    bus.kill()
    bus.start()

    def has_counted():
        return "large" in bus.busctl("queue", "list", check=False).stdout

    harness.until(has_counted, "the coordinator")
    server, runs = serve_and_record(bus, "large")
    assert ask(bus, "large", ["last"]) == ["last"]
    wait_backlog(bus, "large", 0)
    assert server.stop() == 0 and len(runs.read_text().split()) == 51
    assert "were deleted" not in bus.busd.err() + bus.busctl("health", check=False).stdout


def test_empty_directory(bus):
    """A server creates its topics again if busd has lost them."""
    server = serve(bus, "again")
    assert ask(bus, "again", ["before"]) == ["before"]
    bus.stop()
    bus.remove_shared_memory()
    shutil.rmtree(bus.data)
    bus.start()

    def is_served():
        return bus.busctl("request", "again", "after", check=False).stdout == "after\n"

    harness.until(is_served, "a reply", detail=server.tail)
    assert all(bus.memory_partition_dir(name).exists() for name in ("again", "again.replies"))

    bus.busctl("topic", "delete", "again", "again.replies")
    server.wait_for_line("restart the server")
    assert "topic create" not in server.err() and server.stop() == 0, server.tail()


@pytest.fixture(scope="module")
def running_cluster():
    global a, b
    with brokers:
        a, b = brokers
        yield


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


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
def test_replication_factor():
    """A new service has one replica with two brokers, and then three."""
    create("older")
    assert replicas("older") == [[1], [1]]
    assert "witness" in a.busd.err(), a.busd.tail()

    brokers.add()
    brokers.wait_healthy()
    create("newer")
    assert replicas("newer") == [[1, 2, 3]] * 2
    a.busctl("topic", "delete", "older", "older.replies", "newer", "newer.replies")


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
def test_guide():
    """The guide chooses one replica, and converts a running service."""
    follow_guide("create")
    server = serve(a, "shout")
    assert replicas("shout") == [[1], [1]]

    follow_guide("alter")
    assert replicas("shout") == [[1, 2, 3]] * 2
    assert ask(b, "shout", ["hello"]) == ["hello"] and server.stop() == 0


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
def test_no_stores_in_cluster():
    """A fail-over repeats no request that was not stored."""
    create("spare")
    brokers.wait_healthy()
    leader = brokers.leader("spare")
    host, client = brokers.others(leader)
    server, runs = serve_and_record(host, "spare")
    values = [f"v{n}" for n in range(10)]
    call_without_stores(client, "spare", values)

    leader.kill()
    assert ask(client, "spare", ["last"]) == ["last"]
    wait_backlog(client, "spare", 0)
    leader.start()
    assert server.stop() == 0 and runs.read_text().split() == values + ["last"], server.tail()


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


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
def test_burst_with_killed_leader():
    """A burst outlives the leader of the requests."""
    burst("q", "q", signal.SIGKILL)


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
def test_burst_with_frozen_leader():
    """A burst outlives a frozen leader of the replies."""
    burst("r", "r.replies", signal.SIGSTOP)


@pytest.mark.usefixtures("running_cluster")
@pytest.mark.step
@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="cannot create a mount namespace")
def test_power_loss():
    """After a power loss of all hosts, only new requests run."""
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
