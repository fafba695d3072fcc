# SPDX-License-Identifier: Apache-2.0
"""Checks the promises of docs/reference/compatibility.md against the previous release, which
`./quickstart check upgrade` has built. packages.sh does the same with the Debian packages."""

import collections
import os
import sys

import cluster
import harness
import pytest
import ssh
import traffic

PREVIOUS = harness.BUILD / "previous"
OLD_ROOT = PREVIOUS / "root/usr"
OLD_BUSD, NEW_BUSD = OLD_ROOT / "sbin/busd", harness.Bus.daemon
OLD_BUSCTL = OLD_ROOT / "bin/shmbusctl"
(OLD_LIBRARY,) = (path.parent for path in OLD_ROOT.glob("lib/*/libbus.so.0"))
NEW_LIBRARY = harness.BUILD / ".libs"

# The Python module is a C program that calls most of libbus, and its unstable functions too.
Client = collections.namedtuple("Client", "module library")
CLIENTS = {
    "old": Client(OLD_ROOT / "lib/python3/dist-packages", OLD_LIBRARY),
    "relinked": Client(OLD_ROOT / "lib/python3/dist-packages", NEW_LIBRARY),
    "new": Client(harness.BUILD / "bindings/python", NEW_LIBRARY),
}

# Each line of input is a statement. A failure is printed with its code.
INTERPRETER = """
import shmbus, sys
for line in sys.stdin:
    try:
        print("result", eval(line), flush=True)
    except shmbus.Error as error:
        print("result", error.name, error, flush=True)
"""


def environment(bus, kind):
    client = CLIENTS[kind]
    variables = {
        "BUS_SOCKET": bus.socket,
        "LD_BIND_NOW": 1,
        "LD_LIBRARY_PATH": client.library,
        "PYTHONPATH": client.module,
    }
    return bus.environment(extra={name: str(value) for name, value in variables.items()})


def switch(bus, program):
    """Restarts a broker in order, with another busd."""
    assert bus.stop() == 0, bus.busd.tail()
    bus.daemon = program
    bus.start()


def old_busctl(bus, *arguments, stdin=None):
    done = bus.run(OLD_BUSCTL, "--socket", bus.socket, *arguments, stdin=stdin)
    assert done.returncode == 0, done
    return done.stdout


class NewProgram:
    """A running Python program of this release, which evaluates what it is given."""

    def __init__(self, bus):
        reading, self.input = os.pipe()
        command = [sys.executable, "-c", INTERPRETER]
        self.process = bus.spawn(command, "python", env=environment(bus, "new"), stdin=reading)
        os.close(reading)

    def evaluate(self, expression):
        count = self.process.count("result")
        os.write(self.input, f"{expression}\n".encode())
        self.process.until(lambda process: process.count("result") > count, expression)
        return self.process.lines()[-1].removeprefix("result ")


@pytest.fixture
def old_bus(bus):
    bus.daemon = OLD_BUSD
    bus.start()
    return bus


@pytest.fixture
def old_cluster(monkeypatch):
    monkeypatch.setattr(cluster.Broker, "daemon", OLD_BUSD)
    with cluster.Cluster(3) as brokers:
        yield brokers


# ---- under traffic ----


def test_one_broker(old_bus):
    """Programs of both releases share a broker through its upgrade, and on the way back."""
    with traffic.Traffic(old_bus.directory) as programs:
        versions = {kind: programs.start(kind, environment(old_bus, kind)) for kind in CLIENTS}
        assert versions["old"] != versions["relinked"] == versions["new"]

        for program in NEW_BUSD, OLD_BUSD, NEW_BUSD:
            switch(old_bus, program)
            programs.expect_progress()
        programs.finish()
        old_bus.busctl("health")


def test_rolling_upgrade(old_cluster):
    """Three brokers are upgraded in turn, go back, and are upgraded for good."""
    with traffic.Traffic(old_cluster.node(1).directory) as programs:
        for broker, kind in zip(old_cluster, CLIENTS):
            programs.start(kind, environment(broker, kind))

        # In each direction, another host's program is the first to meet the other busd.
        for program, nodes in (NEW_BUSD, [1, 2, 3]), (OLD_BUSD, [3, 1, 2]), (NEW_BUSD, [2, 3, 1]):
            for node in nodes:
                switch(old_cluster.node(node), program)
                old_cluster.wait_healthy()
                programs.expect_progress()

        old_cluster.node(1).busctl("cluster", "upgrade")
        programs.finish()


# ---- old programs and backups ----


def test_old_c_program(bus):
    """A C program that was built with the old headers runs with the new library and busd."""
    bus.start()
    program = bus.directory / "hello"
    flags = f"-I{OLD_ROOT}/include", f"-L{OLD_LIBRARY}", "-lbus", "-o", program
    source = PREVIOUS / "source/examples/hello/hello.c"
    bus.run(*os.environ["CC"].split(), source, *flags).check_returncode()

    assert bus.run(program, env=environment(bus, "relinked")).stdout == "hello from C\n"


def test_views(bus):
    """The commands that show a bus work with the busd of the other release."""
    views = "status", "health", "topic list", "queue list", "client list", "top -b -n 1"
    bus.start()
    bus.busctl("queue", "create", "jobs")
    for view in views:
        old_busctl(bus, *view.split())

    switch(bus, OLD_BUSD)
    for view in views:
        bus.busctl(*view.split())


@pytest.mark.parametrize("release", ["old", "new"])
def test_backup(old_bus, release):
    """A backup from before the upgrade is restored by the {release} release."""
    backup = old_bus.directory / "backup"
    old_busctl(old_bus, "topic", "create", "orders")
    old_busctl(old_bus, "produce", "orders", stdin="before\n")
    old_busctl(old_bus, "backup", backup)
    switch(old_bus, NEW_BUSD)
    old_bus.busctl("produce", "orders", stdin="after\n")

    with harness.Bus() as restored:
        if release == "old":
            restored.daemon = OLD_BUSD
            old_busctl(restored, "restore", backup, restored.data)
        else:
            restored.busctl("restore", backup, restored.data)
        restored.start()
        assert restored.busctl("consume", "-e", "orders").stdout == "before\n"


# ---- new features with the old busd ----


def expect_no_conditional_writes(program):
    for write in "add('visits', 1)", "compare_and_set('mode', None, b'busy')":
        result = program.evaluate(f"table.{write}")
        assert result.startswith("UNSUPPORTED_VERSION ") and "upgrade" in result, result
    assert program.evaluate("table.sync() or table.copy()") == "{}"


def test_conditional_writes(old_bus):
    """A conditional write fails and writes nothing, and works after the upgrade."""
    program = NewProgram(old_bus)
    program.evaluate("(table := shmbus.Table('counts'))")
    expect_no_conditional_writes(program)

    switch(old_bus, NEW_BUSD)
    assert program.evaluate("table.add('visits', 1)") == "1"


def test_conditional_writes_in_cluster(old_cluster):
    """A conditional write fails and writes nothing until the table's leader is upgraded."""
    old_cluster.node(1).busctl("table", "create", "counts", "-r", 1)
    leader = old_cluster.leader("counts")
    upgraded, old = old_cluster.others(leader)
    switch(upgraded, NEW_BUSD)
    old_cluster.wait_healthy()

    programs = NewProgram(upgraded), NewProgram(old)
    for program in programs:
        program.evaluate("(table := shmbus.Table('counts'))")
        expect_no_conditional_writes(program)

    switch(leader, NEW_BUSD)
    old_cluster.wait_healthy()
    assert [program.evaluate("table.add('visits', 1)") for program in programs] == ["1", "2"]


def test_lock(old_bus):
    """A lock has one holder, also through the upgrade, and its tokens rise."""
    first, second = NewProgram(old_bus), NewProgram(old_bus)
    for program in first, second:
        program.evaluate("(lock := shmbus.Lock('planner', ttl=60))")
    assert first.evaluate("lock.acquire()") == "True"
    assert second.evaluate("lock.acquire(1)") == "False"
    token = int(first.evaluate("lock.token"))

    switch(old_bus, NEW_BUSD)
    assert second.evaluate("lock.acquire(1)") == "False"
    assert first.evaluate("lock.held") == "True"

    first.evaluate("lock.release()")
    assert second.evaluate("lock.acquire()") == "True"
    assert int(second.evaluate("lock.token")) > token


def test_service_of_one_host(old_cluster):
    """With service.replicated=false, a service stays on its host, and answers an old caller."""
    host, other, _ = old_cluster
    command = "reply", "-X", "service.replicated=false", "echo", "--", "cat"
    host.spawn([host.program("busctl"), "--socket", host.socket, *command], "reply")

    def is_answered():
        return other.run(OLD_BUSCTL, "--socket", other.socket, "request", "echo", "ping").stdout

    assert harness.until(is_answered, "a reply") == "ping\n"
    assert host.partitions("echo")[0]["replicas"] == [host.node]


@pytest.mark.root
@pytest.mark.needs("sshd", found=ssh.SSHD)
def test_forwarded_socket(old_bus):
    """A client of a forwarded socket fails and says why, and works after the upgrade."""
    old_bus.busctl("topic", "create", "imu")
    old_bus.busctl("produce", "imu", stdin="level\n")
    with ssh.Laptop(old_bus) as laptop:
        laptop.connect()
        done = laptop.busctl("consume", "-e", "imu", check=False)
        harness.expect_failure(done, 1, "a forwarded socket needs busd 0.2.0")

        switch(old_bus, NEW_BUSD)
        assert laptop.busctl("consume", "-e", "imu").stdout == "level\n"
