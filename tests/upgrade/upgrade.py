# SPDX-License-Identifier: Apache-2.0
"""Checks the promises of docs/limits.md against the previous release, which
`./quickstart check upgrade` has built. packages.sh does the same with the Debian packages."""

import collections
import os
import pathlib
import pwd
import shutil
import stat
import sys

import cluster
import harness
import pytest
import ssh
import traffic

pytestmark = pytest.mark.root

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

# Ordinary users that every Debian has. None may create a topic, or has direct access.
SERVER, CALLER, STRANGER = "daemon", "www-data", "nobody"
DENIED = "TOPIC_AUTHORIZATION_FAILED"

# Each line of input is a statement. A failure is printed with its code.
INTERPRETER = """
import shmbus, sys, threading
for line in sys.stdin:
    try:
        print("result", eval(line), flush=True)
    except shmbus.Error as error:
        print("result", error.name, error, flush=True)
"""


def environment(bus, kind):
    """Returns the environment for a client. Its files are copied to where every user can read."""
    client, copy = CLIENTS[kind], bus.directory / f"{kind}-client"
    if not copy.exists():
        shutil.copytree(client.module / "shmbus", copy / "shmbus")
        shutil.copy(client.library / "libbus.so.0", copy)
        bus.run("chmod", "-R", "a+rX", copy).check_returncode()
        bus.directory.chmod(0o755)

    variables = {
        "BUS_SOCKET": bus.socket,
        "LD_BIND_NOW": 1,
        "LD_LIBRARY_PATH": copy,
        "PYTHONPATH": copy,
    }
    return bus.environment(extra={name: str(value) for name, value in variables.items()})


def becoming(user):
    """Returns a preexec_fn that gives the child this user, and no other group than its own."""
    account = pwd.getpwnam(user)

    def change_user():
        os.setgroups([])
        os.setgid(account.pw_gid)
        os.setuid(account.pw_uid)

    return change_user


def switch(bus, program):
    """Restarts a broker in order, with another busd."""
    assert bus.stop() == 0, bus.busd.tail()
    bus.daemon = program
    bus.start()


def old_busctl(bus, *arguments, stdin=None):
    done = bus.run(OLD_BUSCTL, "--socket", bus.socket, *arguments, stdin=stdin)
    assert done.returncode == 0, done
    return done.stdout


class Interpreter:
    """A running Python program, which evaluates what it is given."""

    def __init__(self, bus, kind, user="root"):
        reading, self.input = os.pipe()
        command = [sys.executable, "-c", INTERPRETER]
        options = {"env": environment(bus, kind), "preexec": becoming(user), "stdin": reading}
        self.process = bus.spawn(command, "python", **options)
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
def old_cluster(monkeypatch, version):
    monkeypatch.setattr(cluster.Broker, "daemon", OLD_BUSD)
    with cluster.Cluster(3, settings={"metadata.version.max": version}) as brokers:
        yield brokers


# ---- under traffic ----


def start_program(programs, bus, kind, user):
    """Starts a copy of patterns.py, and checks that it has the libbus of its kind."""
    programs.start(kind, env=environment(bus, kind), preexec_fn=becoming(user))
    maps = pathlib.Path(f"/proc/{programs.programs[-1].process.pid}/maps").read_text()
    assert f"/{kind}-client/libbus.so.0" in maps, maps


def prepare_for(bus, user):
    """Creates what patterns.py needs and an ordinary user may not, with the old tool."""
    if user == "root":
        return

    old_busctl(bus, "topic", "create", "stream", "-p", 3)
    for topic in "events", "ledger":
        old_busctl(bus, "topic", "create", topic, "-p", 1)
    for queue in "jobs", "timers":
        old_busctl(bus, "queue", "create", queue)
    old_busctl(bus, "table", "create", "state")
    old_busctl(bus, "acl", "add", user, "-t", "echo*", "-g", "echo", "-o", "all", "--keep-defaults")


def upgrade_and_go_back(bus, programs):
    for daemon in NEW_BUSD, OLD_BUSD, NEW_BUSD:
        switch(bus, daemon)
        programs.expect_progress()
    programs.finish()
    bus.busctl("health")


@pytest.mark.parametrize("user", ["root", STRANGER])
def test_one_broker(old_bus, user):
    """Programs of both releases, as {user}, share a broker through its upgrade and back."""
    prepare_for(old_bus, user)
    with traffic.Traffic(old_bus.directory) as programs:
        for kind in CLIENTS:
            start_program(programs, old_bus, kind, user)
        upgrade_and_go_back(old_bus, programs)


@pytest.mark.parametrize("kind", ["old", "new"])
def test_lone_ordinary_program(old_bus, kind):
    """An ordinary user's program of the {kind} release works with the busd of each release.

    Programs share their jobs and requests, so a second one would hide a stalled worker or server.
    """
    prepare_for(old_bus, STRANGER)
    with traffic.Traffic(old_bus.directory) as programs:
        start_program(programs, old_bus, kind, STRANGER)
        upgrade_and_go_back(old_bus, programs)

        uses = [use for client in old_bus.json("client", "list") for use in client["topics"]]
        assert {use["path"] for use in uses if use["access"] == "write"} == {"busd"}


@pytest.mark.parametrize("user, version", [("root", 2), (STRANGER, 2), (STRANGER, 1)])
def test_rolling_upgrade(old_cluster, user, version):
    """Three brokers with metadata.version {version} are upgraded in turn, go back, and are upgraded
    for good, under programs of {user}."""
    prepare_for(old_cluster.node(1), user)
    with traffic.Traffic(old_cluster.node(1).directory) as programs:
        for broker, kind in zip(old_cluster, CLIENTS):
            start_program(programs, broker, kind, user)

        # In each direction, another host's program is the first to meet the other busd.
        for program, nodes in (NEW_BUSD, [1, 2, 3]), (OLD_BUSD, [3, 1, 2]), (NEW_BUSD, [2, 3, 1]):
            for node in nodes:
                switch(old_cluster.node(node), program)
                old_cluster.wait_healthy()
                programs.expect_progress()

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


# ---- services and their rights ----


def test_old_grant_is_closed(old_bus):
    """A definition closes a service that an ACL had opened, also for the old busd, while the listed
    programs of the old release keep running."""
    grant = "-t", "shout*", "-g", "shout"
    old_busctl(old_bus, "acl", "add", SERVER, *grant, "-o", "all", "--keep-defaults")

    server = Interpreter(old_bus, "old", SERVER)
    server.evaluate("(server := shmbus.Server('shout'))")
    server.evaluate(
        "threading.Thread(target=server.run, args=[lambda r: r.value().upper()]).start()"
    )
    caller, stranger = (Interpreter(old_bus, "old", user) for user in (CALLER, STRANGER))
    for program in caller, stranger:
        program.evaluate("(shout := shmbus.Requester('shout'))")
        program.evaluate("(producer := shmbus.Producer())")

    call, forge = "shout.request('hi', timeout=60).value()", "producer.send('shout.replies', 'no')"
    assert caller.evaluate(call) == stranger.evaluate(call) == "b'HI'"
    assert not stranger.evaluate(forge).startswith(DENIED)

    switch(old_bus, NEW_BUSD)
    definition = old_bus.directory / "shout.conf"
    definition.write_text(f"[service shout]\nservers = user:{SERVER}\ncallers = user:{CALLER}\n")
    old_bus.busctl("apply", definition)
    old_bus.busctl("acl", "remove", SERVER, "-t", "shout*", "--yes")
    old_bus.busctl("acl", "remove", SERVER, "-g", "shout", "--yes")

    def expect_closed():
        assert caller.evaluate(call) == "b'HI'"
        assert stranger.evaluate(call).startswith(DENIED)
        assert stranger.evaluate(forge).startswith(DENIED)

    expect_closed()
    switch(old_bus, OLD_BUSD)
    expect_closed()


# The server copies the headers of each request to its reply, with the name of the caller.
SERVE_USER = """exec('''
def serve():
    with shmbus.Responder("who") as responder, shmbus.Queue("who") as queue:
        for job in queue:
            request = job.message
            responder.reply(request, str(request.user()), headers=request.headers())
threading.Thread(target=serve, daemon=True).start()
''')""".replace(
    "\n", "\\n"
)


def wait_for_private_reply(program, user):
    """Calls the service who until it names this user, in that user's reply topic."""
    call = "(reply := who.request('', timeout=60)).value().decode(), reply.topic()"
    expected = str((user, f"who.replies.{user}"))
    harness.until(lambda: program.evaluate(call) == expected, expected, detail=program.process.tail)


@pytest.mark.parametrize("server", ["old", "new"])
def test_old_definitions(old_bus, server):
    """Definitions that the old release has applied stay in force, and each tool accepts what the
    other has applied. Old and new callers share the {server} server, and cannot forge a user."""
    definition = old_bus.directory / "who.conf"
    definition.write_text(
        f"[service who]\nservers=user:{SERVER}\ncallers=user:{CALLER},user:{STRANGER}\n"
        f"[queue mail]\nwriters=user:{CALLER}\nworkers=user:{SERVER}\n"
    )
    old_busctl(old_bus, "apply", definition)
    old_busctl(old_bus, "produce", "mail", stdin="waiting\n")
    Interpreter(old_bus, server, SERVER).evaluate(SERVE_USER)

    new, old = Interpreter(old_bus, "new", CALLER), Interpreter(old_bus, "old", STRANGER)
    for program in new, old:
        program.evaluate("(who := shmbus.Requester('who'))")

    def expect_in_force():
        wait_for_private_reply(new, CALLER)
        wait_for_private_reply(old, STRANGER)
        assert old.evaluate("shmbus.Producer().send('mail', 'forged')").startswith(DENIED)

        forge = "who.request('', headers={'bus_user': 'root'}, timeout=60).value().decode()"
        assert new.evaluate(forge) == CALLER
        assert old.evaluate(forge) == STRANGER

    expect_in_force()
    switch(old_bus, NEW_BUSD)
    assert not old_bus.busctl("apply", definition).stderr
    expect_in_force()

    switch(old_bus, OLD_BUSD)
    assert old_busctl(old_bus, "apply", definition) == ""
    expect_in_force()
    assert old_busctl(old_bus, "work", "-c", 1, "mail", "--", "cat").strip() == "waiting"


@pytest.mark.parametrize("server, caller", [("old", "new"), ("new", "old")])
def test_sole_caller(bus, server, caller):
    """The {server} server gets the name of the {caller} caller, which appends directly."""
    bus.start()
    definition = bus.directory / "who.conf"
    definition.write_text(f"[service who]\nservers=user:{SERVER}\ncallers=user:{CALLER}\n")
    bus.busctl("apply", definition)

    program = Interpreter(bus, caller, CALLER)
    program.evaluate("(producer := shmbus.Producer()).send('who', 'first')")
    assert program.evaluate("producer.path('who', 0).kind") == "direct"
    bus.busctl("topic", "delete-records", "--yes", "who", "--before", "end")

    Interpreter(bus, server, SERVER).evaluate(SERVE_USER)
    program.evaluate("(who := shmbus.Requester('who'))")
    wait_for_private_reply(program, CALLER)
    segments = bus.memory_partition_dir("who").glob("*.log")
    assert {bool(path.stat().st_mode & stat.S_ISVTX) for path in segments} == {True}


def test_deleted_roles(old_bus):
    """The old busd keeps the mark on the lists of a definition, and the old busctl ignores it."""
    definition = old_bus.directory / "roles.conf"
    definition.write_text(f"[topic t]\nwriters=user:{SERVER}\nreaders=user:{CALLER}\n")
    old_busctl(old_bus, "apply", definition)
    assert old_bus.busctl("apply", definition).stdout == ""
    assert old_busctl(old_bus, "apply", definition) == ""

    switch(old_bus, NEW_BUSD)
    definition.write_text("[topic t]\n")
    assert old_bus.busctl("apply", definition).stdout.count("set to self (was") == 2


# ---- new programs with the old busd ----


def test_publish_and_subscribe(old_bus):
    """A publisher creates its topic with the old busd, and a subscriber outlasts the upgrade."""
    program = Interpreter(old_bus, "new")
    program.evaluate("(subscriber := shmbus.Subscriber('news'))")
    program.evaluate("(publisher := shmbus.Publisher('news'))")

    for daemon, value in (NEW_BUSD, b"before"), (OLD_BUSD, b"after"):
        program.evaluate(f"publisher.publish({value})")
        switch(old_bus, daemon)
        assert program.evaluate("subscriber.poll(60).value()") == str(value)


@pytest.mark.parametrize("kind", ["old", "new"])
def test_growth(old_bus, kind):
    """The busd of each release enlarges a topic that a publisher of the {kind} release has created
    with the other one."""
    program = Interpreter(old_bus, kind)
    for daemon, topic in (NEW_BUSD, "before"), (OLD_BUSD, "after"):
        assert program.evaluate(f"shmbus.Publisher('{topic}').publish('small').offset") == "0"
        switch(old_bus, daemon)
        large = f"shmbus.Publisher('{topic}').publish(bytes(2_000_000)).offset"
        assert program.evaluate(large) == "1"


def test_solo_segments(old_bus):
    """A new reader copies the records that a sole writer has appended under the old busd, so the
    writer cannot change them afterwards."""
    definition = old_bus.directory / "imu.conf"
    definition.write_text(f"[topic imu]\nmemory.bytes=4m\nwriters=user:{SERVER}\n")
    old_busctl(old_bus, "apply", definition)
    writer = Interpreter(old_bus, "old", SERVER)
    writer.evaluate("(producer := shmbus.Producer()).send('imu', 'genuine')")
    segments = old_bus.memory_partition_dir("imu").glob("*.log")
    (path,) = (path for path in segments if b"genuine" in path.read_bytes())
    assert path.stat().st_mode & stat.S_ISVTX

    switch(old_bus, NEW_BUSD)
    reader = Interpreter(old_bus, "new")
    reader.evaluate("(consumer := shmbus.Consumer(zero_copy=True))")
    reader.evaluate("consumer.assign([shmbus.TopicPartition('imu', 0, 0)])")
    assert reader.evaluate("bytes(view := (message := consumer.poll(60)).value())") == "b'genuine'"

    with open(path, "r+b") as file:
        file.seek(file.read().index(b"genuine"))
        file.write(b"altered")
    assert reader.evaluate("bytes(view)") == "b'genuine'"


def test_small_topic_in_a_mixed_cluster():
    """An old broker leads one partition of 256k and follows two, and loses nothing."""
    with cluster.Cluster(3) as brokers:
        first, old = brokers.node(1), brokers.node(3)
        first.busctl("topic", "create", "imu", "-p", 3, "-r", 3, "--memory", "256k")
        switch(old, OLD_BUSD)
        brokers.wait_healthy()
        first.busctl("cluster", "rebalance")
        brokers.until(
            lambda: any(brokers.leader("imu", partition) is old for partition in range(3)),
            "the old broker to lead",
        )

        # Each partition gets more than twice its size.
        program = Interpreter(old, "new")
        program.evaluate("(subscriber := shmbus.Subscriber('imu'))")
        program.evaluate("(producer := shmbus.Producer())")
        for number in range(180):
            program.evaluate(f"producer.send('imu', b'%9999d' % {number}, partition={number % 3})")
            assert program.evaluate("int(subscriber.poll(60).value())") == str(number)

        brokers.wait_healthy()


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_deferred_flush(bus, end):
    """The old busd confirms records whose flush the new one had deferred before its {end}."""
    bus.start()
    bus.busctl("topic", "create", "imu")
    program = Interpreter(bus, "new", STRANGER)
    program.evaluate("(producer := shmbus.Producer())")
    program.evaluate("producer.produce('imu', 'deferred')")
    assert bus.busctl("consume", "-c", 1, "imu").stdout == "deferred\n"

    getattr(bus, end)()
    bus.daemon = OLD_BUSD
    bus.start()
    program.evaluate("producer.produce('imu', 'later')")
    assert program.evaluate("producer.flush(60)") == "0"
    assert bus.busctl("consume", "-e", "imu").stdout == "deferred\nlater\n"


def test_lock(old_bus):
    """A lock has one holder, also through the upgrade, and its tokens rise."""
    first, second = Interpreter(old_bus, "old"), Interpreter(old_bus, "new")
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


@pytest.mark.needs("sshd", found=ssh.SSHD)
def test_forwarded_socket(old_bus):
    """A producer on a forwarded socket does not take an upgraded busd for another bus."""
    old_bus.busctl("topic", "create", "imu")
    with ssh.Laptop(old_bus) as laptop:
        laptop.connect()
        program = Interpreter(laptop, "new")
        program.evaluate("(producer := shmbus.Producer())")
        program.evaluate("producer.send('imu', 'first')")

        for daemon, value in (NEW_BUSD, "upgraded"), (OLD_BUSD, "back"):
            assert old_bus.stop() == 0
            program.evaluate(f"producer.produce('imu', '{value}')")
            old_bus.daemon = daemon
            old_bus.start()
            assert program.evaluate("producer.flush(60)") == "0"

        assert laptop.busctl("consume", "-e", "imu").stdout == "first\nupgraded\nback\n"
