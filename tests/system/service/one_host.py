# SPDX-License-Identifier: Apache-2.0
"""With service.replicated=false, a service stays on its server's host, and needs no quorum there.

The other brokers are frozen to cut that host off. The simulator's model lone-service has the
random faults."""

import contextlib
import itertools
import os
import signal
import sys

import cluster
import harness
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share  # noqa: E402

pytestmark = [pytest.mark.step, pytest.mark.usefixtures("running_cluster")]

ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 1))
PATIENT = "request", "-t", f"{harness.TIMEOUT_S:.0f}s"
MEMORY = "-p", 1, "-r", 1, "--memory", "4m"
GROUP_AUTHORIZATION_FAILED = 30

# Records each request, and echoes it. The request "hold" first waits for a FIFO.
HANDLER = "read v; echo $v >> $0; [ $v != hold ] || cat $0.go; printf $v"

brokers = cluster.Cluster(
    3, settings={"cluster.auto.rebalance": "false", "listeners": "127.0.0.1:0"}
)
numbers = itertools.count()


def spawn(broker, *arguments, **options):
    command = [broker.program("busctl"), "--socket", broker.socket, *arguments]
    return broker.spawn(command, arguments[0], **options)


class Service:
    def __init__(self, name):
        self.name = name
        self.path = host.directory / f"{name}.runs"
        self.path.touch()
        self.answered = []
        self.server = self.serve(host)

    def serve(self, broker, *options):
        options = "-X", "service.replicated=false", *options
        server = spawn(broker, "reply", *options, self.name, "--", "sh", "-c", HANDLER, self.path)
        server.wait_for_line("serving")
        return server

    def runs(self):
        return self.path.read_text().split()

    def call(self, broker):
        """Makes a call, and checks that all so far have run once."""
        value = f"v{next(numbers)}"
        assert broker.busctl(*PATIENT, self.name, value).stdout.split() == [value]
        self.answered.append(value)
        assert [run for run in self.runs() if run.startswith("v")] == self.answered

    def replicas(self):
        return [host.partitions(self.name + suffix)[0]["replicas"] for suffix in ("", ".replies")]

    @contextlib.contextmanager
    def load(self):
        """Yields a function that waits for more calls. None may fail, or start after its reply."""
        prefix = f"load{next(numbers)}-"
        caller = spawn(host, *PATIENT, self.name, *(f"{prefix}{n:05}" for n in range(30000)))

        def runs():
            return [run for run in self.runs() if run.startswith(prefix)]

        def advance():
            before = len(runs())
            caller.until(lambda _: len(runs()) > before + 5, "more calls")

        advance()
        yield advance
        advance()
        caller.kill()
        started = runs()
        errors = [line for line in caller.err().splitlines() if " to busd at " not in line]
        assert started == sorted(started) and not errors, caller.tail()


@pytest.fixture(scope="module")
def running_cluster():
    global host, b, c, arm
    with brokers:
        b, c, host = brokers
        brokers.wait_healthy()
        arm = Service("arm")
        arm.call(host)
        yield


def signal_others(number):
    for broker in b, c:
        broker.busd.signal(number)


def send_as_kafka_caller(service, value):
    headers = [("kafka_correlationId", value), ("kafka_replyTopic", f"{service}.replies".encode())]
    with connection.Client(host.kafka()[0], transport="tcp") as client:
        batch = batches.build([(fixture.NOW, None, value, headers)])
        assert fixture.produce(client, service, batch)["ErrorCode"] == 0


def open_session(client, service, group=None):
    (topic,) = client.call("Metadata", 12, Topics=[{"Name": service}])["Topics"]
    return share.Worker(client, group or service, topic["TopicId"])


def test_placement():
    """The topics are on the server's host. A server elsewhere warns; callers need no setting."""
    assert arm.replicas() == [[host.node]] * 2 and "depends on" not in arm.server.err()
    arm.call(b)

    assert arm.server.stop() == 0
    remote = arm.serve(b)
    arm.call(c)
    assert remote.stop() == 0 and "depends on other hosts" in remote.err(), remote.tail()
    arm.server = arm.serve(host)


def test_other_hosts_restart():
    """No call fails when another host dies, or in a rolling restart."""
    with arm.load() as advance:
        for broker, end in (b, b.kill), (c, c.stop), (host, host.stop):
            end()
            if broker is not host:
                advance()
            broker.start()
            brokers.wait_healthy()


def test_cut_off():
    """Calls continue on a host that is cut off, also after a restart of the server or busd."""
    # For test_conditions.
    host.busctl(
        "topic", "create", "lettered.dead", "-c", "errors.deadletterqueue.group.enable=true"
    )
    setting = "errors.deadletterqueue.topic.name=lettered.dead"
    host.busctl("config", "set", "--group", "lettered", setting)
    host.busctl("topic", "create", "parted.replies", "parted", "-p", 2, *MEMORY[2:])
    for name in "lettered", "renamed", "control":
        host.busctl("topic", "create", f"{name}.replies", name, *MEMORY)
    host.busctl("topic", "create", "apart", *MEMORY)
    b.busctl("topic", "create", "apart.replies", *MEMORY)
    host.busctl("topic", "create", "copied.replies", "-p", 1, "-r", 3, *MEMORY[4:])
    host.busctl("topic", "create", "copied", *MEMORY)

    # For test_rights.
    host.busctl("topic", "create", "closed.replies", "closed", "open.replies", "open", *MEMORY)
    host.busctl("acl", "add", "alice", "-g", "closed", "-o", "all", "--exclusive")

    with arm.load():
        signal_others(signal.SIGSTOP)
        harness.until(lambda: (host.status()["controller"] or -1) < 0, "the loss of the quorum")

    arm.call(host)
    assert arm.server.stop() == 0 and "delivered again" not in arm.server.err(), arm.server.tail()
    arm.server = arm.serve(host, "-X", "direct=never")
    arm.call(host)

    # busd disconnects its Kafka clients once, a while after its lease has ended. The new one has
    # never had a lease, so that cannot strike the following cases.
    host.stop()
    host.start()
    arm.call(host)


def test_conditions():
    """Dead letters, more partitions, another group or replies elsewhere need the quorum."""

    def gets_request(worker):
        rows = share.rows(worker.fetch(MaxWaitMs=0, MayClaim=True, IsServer=True))
        return any(row["AcquiredRecords"] for row in rows)

    with contextlib.ExitStack() as stack:
        workers = {}
        for name in "lettered", "parted", "renamed", "apart", "copied", "control":
            group = "other" if name == "renamed" else name
            worker = open_session(connection.Client(host.socket), name, group)
            workers[name] = stack.enter_context(worker)
            assert not gets_request(worker)  # this starts the load
            send_as_kafka_caller(name, b"waiting")

        # Only the last service meets all conditions, and the others have had more time.
        harness.until(lambda: gets_request(workers["control"]), "a request")
        assert [name for name, worker in workers.items() if gets_request(worker)] == []


@pytest.mark.root
def test_rights():
    """Without a quorum, a server needs the same rights as with one."""
    os.chmod(host.directory, 0o755)
    done = host.busctl("reply", "closed", check=False, preexec=harness.drop_root)
    harness.expect_failure(done, 1, "not authorized")

    # A client that omits the join meets the same check at the leader.
    with harness.as_user(harness.unprivileged_uid()):
        client = connection.Client(host.socket)
    with open_session(client, "closed") as worker:
        assert worker.fetch()["ErrorCode"] == GROUP_AUTHORIZATION_FAILED

    server = spawn(host, "reply", "open", preexec=harness.drop_root)
    server.wait_for_line("serving")
    assert host.busctl(*PATIENT, "open", "x", preexec=harness.drop_root).stdout == "x\n"
    server.kill()


def test_kafka_worker():
    """A Kafka worker gets nothing without a quorum, and does not stop the servers."""
    client = connection.Client(host.kafka()[0], transport="tcp")
    arm.server.kill()
    send_as_kafka_caller("arm", b"shared")

    with open_session(client, "arm") as worker:
        assert not any(row["AcquiredRecords"] for row in share.rows(worker.fetch(MaxWaitMs=200)))
        arm.server = arm.serve(host)
        arm.call(host)
    assert arm.runs().count("shared") == 1


def test_busd_restarts():
    """Without a quorum, kills of busd lose no call, and a running handler keeps its request."""
    fifo = arm.path.with_suffix(".runs.go")
    os.mkfifo(fifo)
    caller = spawn(host, *PATIENT, "arm", "hold")
    harness.until(lambda: "hold" in arm.runs(), "the handler")
    second = arm.serve(host)

    with arm.load() as advance:
        # The lease of a stopped caller ends, so only the server knows of the running request.
        caller.signal(signal.SIGSTOP)
        for _ in range(ROUNDS):
            host.kill()
            host.start()
            advance()
        caller.signal(signal.SIGCONT)

    os.close(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK))  # this fails if the handler has ended
    assert caller.wait() == 0 and arm.runs().count("hold") == 1, caller.tail()
    assert "lost the lock" not in arm.server.err() and second.stop() == 0, arm.server.tail()


@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="cannot create a mount namespace")
def test_host_restarts():
    """The service starts after a boot without a quorum, and serves a waiting Kafka caller."""
    arm.server.kill()
    host.kill()
    host.remove_shared_memory()
    host.start(preexec=harness.fake_reboot(host.directory))

    send_as_kafka_caller("arm", b"early")
    arm.server = arm.serve(host)
    arm.call(host)
    assert arm.runs().count("early") == 1


def test_return():
    """When the host returns, no request runs again, and the group has the progress."""
    with arm.load():
        signal_others(signal.SIGCONT)
        brokers.wait_healthy()
    arm.call(b)

    def counts():
        rows = b.json("queue", "list", check=False)
        return [(row["waiting"], row["running"]) for row in rows if row["queue"] == "arm"]

    harness.until(lambda: counts() == [(0, 0)], "the counts", detail=counts)
    assert "were deleted" not in host.busd.err()


def test_host_off():
    """While the host is off, a requester opens, finds no responders, and health says why."""
    arm.server.kill()
    with host.paused():
        # The host is not fenced yet. Only the error of a request says whether that has run.
        done = b.busctl("request", "-t", "200ms", "arm", "x", check=False)
        assert "no responders" in done.stderr and "not run" in done.stderr, done
    host.stop()
    brokers.wait_fenced(host)

    done = b.busctl(*PATIENT, "arm", "x", check=False)
    assert "no responders" in done.stderr and "not run" in done.stderr, done
    harness.until(lambda: "arm.replies" in b.busctl("health", check=False).stdout, "a problem")

    host.start()
    brokers.wait_healthy()
    arm.server = arm.serve(host)
    arm.call(b)


def test_rebalance_and_drain():
    """A rebalance leaves the topics on their host. A drain moves them, and no call fails."""
    with arm.load():
        b.busctl("cluster", "rebalance")
        assert arm.replicas() == [[host.node]] * 2
        b.busctl("cluster", "drain", "--reduce-replicas", host.node)
    assert [host.node] not in arm.replicas()

    assert arm.server.stop() == 0
    brokers.remove(host, via=b)
    arm.serve(b)
    arm.call(c)
