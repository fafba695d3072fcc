# SPDX-License-Identifier: Apache-2.0
"""Clients of a socket that OpenSSH forwards: each pattern works, and what a client holds is given
to no other while it may still be running."""

import contextlib
import signal
import struct
import subprocess
import sys
import threading

import cluster
import gateway
import group_member
import harness
import pytest
import ssh

sys.path.insert(0, str(harness.SOURCE / "tests/system/table"))
import table_client  # noqa: E402

pytestmark = ssh.NEEDS

BUSCTL = harness.BUILD / "tools/busctl/busctl"
TABLE_CLIENT = harness.BUILD / "tests/system/table/table_client"
PARTITION_ALL = -2
SETTINGS = {**harness.SMALL_SEGMENTS, **group_member.SETTINGS}


@contextlib.contextmanager
def connected(device, user="root"):
    with ssh.Laptop(device) as laptop:
        laptop.connect(user)
        yield laptop


@pytest.fixture(scope="module")
def single():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        yield bus


@pytest.fixture(scope="module")
def brokers():
    """Broker 4 has no roles, so its clients reach each leader and coordinator by a tunnel."""
    with cluster.Cluster(3, settings=SETTINGS) as started:
        started.add({"node.roles": ""})
        yield started


@pytest.fixture(params=["one broker", "a cluster"])
def device(request):
    if request.param == "one broker":
        return request.getfixturevalue("single")
    return request.getfixturevalue("brokers").node(4)


@pytest.fixture
def laptop(device):
    with connected(device) as started:
        yield started


def start(host, *arguments, prefix=(), env=None, **options):
    """Starts busctl in the background."""
    command = [*prefix, BUSCTL, "--socket", host.socket, *arguments]
    env = harness.without_leak_check(env or host.environment())
    return host.spawn(command, arguments[0], env=env, **options)


def write_line(process, line):
    process.popen.stdin.write(f"{line}\n".encode())
    process.popen.stdin.flush()


def forwarded_clients(device):
    rows = [row for row in device.json("client", "list") if "forwarded:" in (row["address"] or "")]
    assert not any(use["path"] == "direct" for row in rows for use in row["topics"]), rows
    return {row["address"] for row in rows}


def disconnect(laptop):
    """Kills ssh, and waits until every broker has seen the connections close."""
    assert forwarded_clients(laptop.device)
    laptop.disconnect()
    harness.until(lambda: not forwarded_clients(laptop.device), "the connections to close")


def reboot(bus):
    bus.kill()
    bus.remove_shared_memory()
    bus.start(preexec=harness.fake_reboot(bus.directory))


def wait_for_reply(host, service):
    def replies():
        return host.busctl("request", service, "ping", check=False).stdout == "ping\n"

    harness.until(replies, f"a reply of {service}")


def test_patterns_resume(device, laptop):
    """With {device}, each pattern works, and running clients resume when ssh returns."""
    laptop.busctl("topic", "create", "stream")
    laptop.busctl("queue", "create", "jobs")
    laptop.busctl("table", "create", "params")

    producer = start(laptop, "produce", "stream", stdin=subprocess.PIPE)
    readers = [
        start(laptop, "consume", "stream"),
        start(laptop, "consume", "-G", "viewers", "stream"),
        start(laptop, "consume", "-X", "consume.mode=latest", "stream"),
        start(laptop, "work", "--print", "jobs"),
        start(laptop, "table", "watch", "params"),
    ]
    server = start(laptop, "reply", "echo")

    def exchange(word):
        laptop.busctl("produce", "--delay", "1ms", "jobs", stdin=f"{word}\n")
        laptop.busctl("table", "put", "params", "mode", word)
        for reader in readers:
            reader.wait_for_line(f".*{word}")
        wait_for_reply(device, "echo")
        wait_for_reply(laptop, "echo")

    write_line(producer, "before")
    exchange("before")

    # They share the process of sshd, but are listed one by one. None has printed a warning.
    programs = producer, server, *readers
    assert forwarded_clients(device) >= {f"forwarded:{program.pid}" for program in programs}
    assert not any("layout" in program.err() for program in programs)

    disconnect(laptop)
    write_line(producer, "meanwhile")
    laptop.connect()
    exchange("meanwhile")
    assert readers[0].out() == readers[1].out() == "before\nmeanwhile\n"


def test_new_partitions(device, laptop):
    """With {device}, a running consumer finds new partitions, also after a reconnect."""
    laptop.busctl("topic", "create", "growing")
    reader = group_member.Member(laptop)
    reader.do(f"assign growing {PARTITION_ALL} 0")

    for partition in range(4):
        if partition == 2:
            disconnect(laptop)
            laptop.connect()
        if partition > 0:
            device.busctl("topic", "alter", "growing", "-p", partition + 1)
        group_member.send(device, "growing", 1, partition)
        group_member.poll_until(lambda: ("growing", partition, 0) in reader.read, reader)


def test_direct_fails(device, laptop):
    """With {device}, direct=require fails, and names the forwarded socket."""
    laptop.busctl("topic", "create", "direct")
    done = laptop.busctl("produce", "-X", "direct=require", "direct", stdin="x\n", check=False)
    harness.expect_failure(done, 1, "the socket is forwarded")


def test_transaction(device, laptop):
    """With {device}, a transaction outlasts the end of ssh."""
    laptop.busctl("topic", "create", "in", "out")
    laptop.busctl("produce", "in", stdin="1\n")
    command = [harness.BUILD / "tests/system/client/transactions", laptop.socket, 0, "in", "out"]
    command += ["transactional.id=copier", "group.id=copier", "enable.auto.commit=false"]
    client = laptop.spawn(command, "client", stdin=subprocess.PIPE, env=laptop.environment())

    def run(*lines):
        for line in lines:
            count = len(client.lines())
            write_line(client, line)
            client.until(lambda _: len(client.lines()) > count, line)
            assert client.lines()[-1].startswith("OK"), client.tail()

    run("subscribe", "poll 1", "begin", "send first")
    disconnect(laptop)
    laptop.connect()
    run("send second", "commit 60000")

    done = laptop.busctl("consume", "-c", 2, "-X", "isolation.level=read_committed", "out")
    assert done.stdout == "first\nsecond\n"


def test_rights(bus):
    """A client has the rights of the account on the device, although it is root on the laptop."""
    bus.start()
    bus.directory.chmod(0o755)
    bus.busctl("topic", "create", "public")
    bus.busctl("topic", "create", "secret", "-c", "access.read=user:root")
    bus.busctl("produce", "public", stdin="news\n")

    with connected(bus, "guest") as laptop:
        assert laptop.busctl("consume", "-e", "public").stdout == "news\n"
        done = laptop.busctl("consume", "-e", "secret", check=False)
        harness.expect_failure(done, 1, "not authorized")


def test_other_bus(single, bus):
    """Commands that keep running warn of another bus, leave it alone, and continue with theirs."""
    bus.start()
    for device in single, bus:
        device.busctl("topic", "create", "wheels", "-c", "flush.on.ack=false")
        device.busctl("queue", "create", "repairs")
    bus.busctl("produce", "repairs", stdin="foreign\n")

    with connected(single) as laptop:
        producer = start(laptop, "produce", "wheels", stdin=subprocess.PIPE)
        write_line(producer, "first")
        single.busctl("produce", "repairs", stdin="first\n")
        readers = [
            start(laptop, "consume", "-o", "beginning", "wheels"),
            start(laptop, "consume", "-o", "beginning", "-l", "wheels"),
            start(laptop, "consume", "-o", "beginning", "-G", "drivers", "wheels"),
            start(laptop, "work", "repairs", "--", "sh", "-c", "cat; echo"),
        ]
        for reader in readers:
            reader.wait_for_line("first")

        laptop.disconnect()
        laptop.device = bus
        laptop.connect("root")
        for command in producer, *readers:
            command.wait_for_line(".*leads to another bus.*")
        write_line(producer, "second")
        single.busctl("produce", "repairs", stdin="second\n")

        laptop.disconnect()
        laptop.device = single
        laptop.connect("root")
        for reader in readers:
            reader.wait_for_line("second")
        producer.popen.stdin.close()
        assert producer.wait() == 0, producer.tail()

    assert bus.busctl("consume", "-e", "wheels").stdout == ""
    assert bus.busctl("work", "-c", 1, "repairs", "--", "cat").stdout.strip() == "foreign"


def test_commands_report_outage(bus, single):
    """Each command that follows or waits reports a lasting outage, another bus, and the return."""
    bus.start()
    bus.busctl("topic", "create", "stream")
    bus.busctl("queue", "create", "jobs")
    bus.busctl("produce", "jobs", stdin="ready\n")
    bus.busctl("table", "create", "params")
    bus.busctl("table", "put", "params", "state", "ready")

    with connected(bus) as laptop:
        commands = []

        def run(*arguments, until=None):
            commands.append(start(laptop, *arguments, stdin=subprocess.PIPE))
            write_line(commands[-1], "ready")
            if until:
                commands[-1].wait_for_line(until)

        recording = laptop.directory / "stream.mcap"
        run("export", "--follow", "--output", recording, "stream")
        harness.until(recording.exists, "the recording")
        run("produce", "stream")
        run("consume", "stream", until="ready")
        run("consume", "-G", "viewers", "stream", until="ready")
        run("cluster", "log", "--follow", until="params")
        run("table", "watch", "params", until="ready")
        run("work", "--print", "jobs", until="ready")
        run("reply", "echo", until="serving")
        wait_for_reply(laptop, "echo")
        run("request", "-t", "1m", "echo", until="ready")
        run("lock", "--ttl", "10m", "arm", "--", "cat", until="ready")

        laptop.disconnect()
        for command in commands:
            command.wait_for_line(".*: lost the connection to busd at")

        laptop.device = single
        laptop.connect()
        for command in commands:
            command.wait_for_line(".*leads to another bus")

        laptop.disconnect()
        laptop.device = bus
        laptop.connect()
        for command in commands:
            command.wait_for_line(".*: reconnected to busd at")


def test_verbose_command_reports_restart(bus):
    """With --verbose, a command reports an outage at once, and not only when it has lasted."""
    bus.start()
    bus.busctl("topic", "create", "stream")
    bus.busctl("produce", "stream", stdin="ready\n")
    command = start(bus, "consume", "--verbose", "stream")
    command.wait_for_line("ready")

    bus.kill()
    command.wait_for_line(".*: lost the connection to busd at")
    bus.start()
    command.wait_for_line(".*: reconnected to busd at")
    assert "disconnected for" not in command.err()


def test_vanished_server(bus):
    """A forwarded server that is silent for 45 s no longer counts. One that is only idle does."""
    host = gateway.Host(bus)
    host.boot()

    def has_server(service):
        done = bus.busctl("request", "-t", "1ms", service, "ping", check=False)
        return "no responders" not in done.stderr

    with connected(bus) as laptop, connected(bus) as vanishing:
        start(vanishing, "reply", "planner")
        wait_for_reply(bus, "planner")

        # A consumer outside a share group sends nothing on the connection that names its topic.
        bus.busctl("topic", "create", "idle", "idle.replies")
        start(laptop, "consume", "idle")
        host.let_pass(10)  # busd no longer expects readers to return after its start
        harness.until(lambda: has_server("idle"), "the reader")

        vanishing.leave_network()
        host.let_pass(20)
        assert has_server("planner")
        host.let_pass(30)
        harness.until(lambda: not has_server("planner"), "the end of the server")
        harness.until(lambda: has_server("idle"), "a request of the reader")


@pytest.mark.parametrize("days", [-1, 1])
def test_other_clocks(single, days):
    """Services work in both directions if the laptop's clocks differ by {days} day."""
    with connected(single) as laptop:
        wall = laptop.directory / "wall"
        wall.write_bytes(struct.pack("=q", days * 86400))
        env = laptop.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(wall)})
        env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        variables = [f"{name}={env.pop(name)}" for name in ("LD_PRELOAD", "SHMBUS_WALL")]
        prefix = "unshare", "--time", "--monotonic=86400", "--kill-child", "env", *variables

        start(laptop, "reply", f"far{days}", prefix=prefix, env=env)
        wait_for_reply(single, f"far{days}")

        server = start(single, "reply", f"near{days}")
        wait_for_reply(single, f"near{days}")
        caller = start(laptop, "request", "-t", "1m", f"near{days}", "x", prefix=prefix, env=env)
        assert (caller.wait(), caller.out()) == (0, "x\n"), caller.tail()
        server.stop()


# ---- clients that outlive their connections ----


def join(host, name, session_ms):
    settings = f"group.id={name}", f"session.timeout.ms={session_ms}"
    member = group_member.subscribed(host, *settings, topics=name)
    group_member.poll_until(lambda: member.owned, member)
    return member


def expect_one_owner(device, name, member):
    """A new member gets the partition, but only after `member` has given it up."""
    successor = join(device, name, 45000)
    member.do("poll 0")
    assert not member.owned, member.events
    successor.end()


def test_partition_after_hang_up(device, laptop):
    """With {device}, a partition has one owner after ssh has ended."""
    device.busctl("topic", "create", "owned")
    member = join(laptop, "owned", 3000)
    laptop.disconnect()
    expect_one_owner(device, "owned", member)


class Job:
    """A job that never ends on the laptop. It holds a file lock for as long as it runs there."""

    def __init__(self, laptop, queue):
        self.device, self.queue, self.lock = laptop.device, queue, laptop.directory / queue
        self.device.busctl("queue", "create", queue)
        self.device.busctl("produce", queue, stdin="job\n")

        command = "flock", self.lock, "sh", "-c", "echo running; exec sleep infinity"
        self.worker = start(laptop, "work", queue, "--", *command)
        self.worker.wait_for_line("running")

    def start_successor(self):
        command = "sh", "-c", f"flock -n {self.lock} echo alone || echo twice"
        self.successor = start(self.device, "work", "-c", 1, self.queue, "--", *command)

    def expect_one_worker(self):
        assert self.successor.wait() == 0, self.successor.tail()
        assert self.successor.out() == "alone\n"


def test_job_after_hang_up(single, brokers):
    """A job runs in one worker at a time, also if only busd sees the connection close."""
    with connected(single) as first, connected(brokers.node(4)) as second:
        jobs = Job(first, "long"), Job(second, "long")
        first.disconnect()
        second.leave_network()
        second.sshd.kill()

        for job in jobs:
            job.start_successor()
        for job in jobs:
            job.expect_one_worker()
        jobs[1].worker.wait_for_line(".*lost the lock.*(unreachable|not available)")


def test_table_on_slow_link(single):
    """Late responses make a client more patient, but not the reads of a loaded table."""
    single.busctl("table", "create", "gains")
    single.busctl("table", "put", "gains", "arm", 1)
    with connected(single) as laptop:
        reader = table_client.Client(laptop, TABLE_CLIENT, "gains")

        def is_current():
            assert reader.get("arm") == "1"
            return reader.call("connected")

        laptop.ssh.signal(signal.SIGSTOP)
        harness.until(lambda: not is_current(), "a request without a response")
        threading.Timer(2, laptop.ssh.signal, [signal.SIGCONT]).start()  # the link's delay
        reader.sync()

        # A request of sync() now waits for many times that delay. A read gives up long before.
        laptop.ssh.signal(signal.SIGSTOP)
        resume = threading.Timer(7, laptop.ssh.signal, [signal.SIGCONT])
        resume.start()
        harness.until(lambda: not is_current(), "a read that gives up")
        resume.cancel()
        laptop.ssh.signal(signal.SIGCONT)

        single.busctl("table", "put", "gains", "arm", 2)
        harness.until(lambda: reader.get("arm") == "2", "the new value")


def test_reboot(bus):
    """A partition and a job have one owner after a reboot that the laptop does not notice."""
    group_member.start_bus(bus)
    bus.busctl("topic", "create", "owned")

    with connected(bus) as laptop:
        # The session is longer than the time that a local member has to return after a restart.
        member = join(laptop, "owned", 10000)
        job = Job(laptop, "long")
        laptop.leave_network()
        reboot(bus)

        job.start_successor()
        expect_one_owner(bus, "owned", member)
        job.expect_one_worker()


def test_other_broker(brokers):
    """A producer continues when the socket comes to lead to another broker of its cluster."""
    brokers.node(1).busctl("topic", "create", "roaming", "-r", 3)
    leader = brokers.leader("roaming")

    with connected(leader) as laptop:
        producer = start(laptop, "produce", "roaming", stdin=subprocess.PIPE)
        reader = start(leader, "consume", "roaming")
        # The route is looked up again until the producer's watch has the metadata index.
        for line in "first", "second", "third":
            write_line(producer, line)
            reader.wait_for_line(line)

        laptop.disconnect()
        laptop.device = brokers.others(leader)[0]
        laptop.connect()
        write_line(producer, "after")
        reader.wait_for_line("after")


def test_fail_over(brokers):
    """A producer and a consumer follow a new leader."""
    brokers.node(1).busctl("topic", "create", "moving", "-r", 3)
    leader = brokers.leader("moving")

    with connected(brokers.others(leader)[0]) as laptop:
        producer = start(laptop, "produce", "moving", stdin=subprocess.PIPE)
        reader = start(laptop, "consume", "-c", 2, "moving")
        write_line(producer, "before")
        reader.wait_for_line("before")

        leader.kill()
        write_line(producer, "after")
        assert (reader.wait(), reader.out()) == (0, "before\nafter\n"), reader.tail()

    leader.start()
    brokers.wait_healthy()
