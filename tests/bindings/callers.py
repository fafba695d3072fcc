# SPDX-License-Identifier: Apache-2.0
"""A service with callers of several users: its server knows them, their replies are private, and
none can stop the others. tests/upgrade/upgrade.py has the mixtures with an older release."""

import contextlib
import fcntl
import itertools
import json
import os
import pwd
import re
import shutil
import struct
import threading

import cluster
import harness
import kafka_wire
import pytest
import toolchain

PYTHON = "/usr/bin/python3"  # any user can run this one
SERVER, WEB, KIOSK = "daemon", "www-data", "nobody"  # every Debian has them
KIOSK_GROUP = "nogroup"
NAMELESS = "61234"
RETAIN_RECORDS = 1026
BOTH = f"user:{WEB}, user:{KIOSK}"

pytestmark = [
    pytest.mark.root,
    toolchain.UNSANITIZED,
    toolchain.NEEDS_PYTHON,
    pytest.mark.needs("python3", found=os.path.exists(PYTHON)),
]

# A request is "SIZE FILE". The server waits while that file is locked, and pads the user to SIZE.
SERVE = """
def handle(request):
    size, path = request.value().split()[:2]
    if path != b"-":
        print("waiting", flush=True)
        with open(path) as file:
            fcntl.flock(file, fcntl.LOCK_SH)
    return str(request.user()).ljust(int(size))

with shmbus.Server(NAME, CONFIG) as server:
    print("serving", flush=True)
    server.run(handle, concurrency=CONCURRENCY)
"""
SERVE_AS_CONSUMER = """
with shmbus.Responder(NAME) as responder, shmbus.Consumer({"group.id": "plain"}) as consumer:
    consumer.assign([shmbus.TopicPartition(NAME, 0, shmbus.OFFSET_BEGINNING)])
    print("serving", flush=True)
    for request in consumer:
        responder.reply(request, str(request.user()))
"""
CALL = """
with shmbus.Requester(NAME) as service:
    for _ in range({count}):
        reply = service.request("{size} -".ljust({padding}), timeout=TIMEOUT)
print(reply.value().decode().strip(), reply.topic().removeprefix(NAME))
"""

numbers = itertools.count()


def uid_of(user):
    return int(user) if user.isdigit() else pwd.getpwnam(user).pw_uid


class Service:
    def __init__(self, bus):
        self.bus, self.name, self.processes = bus, f"service{next(numbers)}", []
        self.server = SERVER

    def define(self, callers, more="", servers=f"user:{SERVER}"):
        """Applies the definition, and returns the topics that this has created."""
        path = self.bus.directory / f"{self.name}.conf"
        path.write_text(f"[service {self.name}]\nservers={servers}\ncallers={callers}\n{more}")
        planned = self.bus.busctl("apply", "--dry-run", path).stdout
        assert self.bus.busctl("apply", path).stdout == planned
        created = re.findall(r"topic (\S+): created", planned)
        assert self.bus.busctl("apply", path).stdout == ""
        return [name.removeprefix(self.name) for name in created]

    def options(self, user, host=None):
        host = host or self.bus
        home = host.directory / "home"
        if not home.exists():
            shutil.copytree(harness.BUILD / "bindings/python/shmbus", home / "shmbus")
            shutil.copy(toolchain.LIBRARY / "libbus.so.0", home)
            host.run("chmod", "-R", "a+rX", home).check_returncode()
            host.directory.chmod(0o755)

        def become():
            os.setgroups([])
            os.setgid(uid_of(user))
            os.setuid(uid_of(user))

        variables = {"PYTHONPATH": home, "LD_LIBRARY_PATH": home, "BUS_SOCKET": host.socket}
        return {"env": host.environment(extra=variables), "preexec": become}

    def spawn(self, user, code, host=None):
        start = f"import fcntl, shmbus\nNAME, TIMEOUT = {self.name!r}, {harness.TIMEOUT_S}\n"
        command = [PYTHON, "-u", "-c", start + code]
        self.processes.append(self.bus.spawn(command, user, **self.options(user, host)))
        return self.processes[-1]

    def run(self, user, code, host=None):
        process = self.spawn(user, code, host)
        assert process.wait(2 * harness.TIMEOUT_S) == 0, process.tail()
        return process.out().strip()

    def serve(self, code=SERVE, concurrency=2, config=None, host=None):
        code = f"CONCURRENCY, CONFIG = {concurrency}, {config}\n{code}"
        server = self.spawn(self.server, code, host)
        server.wait_for_line("serving")
        return server

    def call(self, user, count=1, size=0, padding=0, host=None):
        """Returns the user that the server has seen, and the end of the name of the reply topic."""
        return self.run(user, CALL.format(count=count, size=size, padding=padding), host)

    def busctl(self, user, *arguments, stdin=None):
        command = self.bus.program("busctl"), *arguments
        return self.bus.run(*command, stdin=stdin, **self.options(user))

    def count_unfinished(self):
        (queue,) = (row for row in self.bus.json("queue", "list") if row["queue"] == self.name)
        return queue["waiting"] + queue["running"]

    def connect(self, user):
        """Returns a raw client, which can send what libbus would not."""
        with harness.as_user(uid_of(user)):
            return kafka_wire.Client(self.bus.socket)

    def close_gate(self):
        """Returns a file for which a request can make its server wait, until it is closed."""
        gate = (self.bus.directory / f"{self.name}.gate").open("w")
        os.fchmod(gate.fileno(), 0o644)
        fcntl.flock(gate, fcntl.LOCK_EX)
        return gate

    @contextlib.contextmanager
    def hostile_lease(self, *suffixes):
        """KIOSK retains all records of these topics, with a new lease each time."""
        client = self.connect(KIOSK)
        ids, has_ended = itertools.count(1), threading.Event()

        def retain():
            for topic in ((self.name + suffix).encode() for suffix in suffixes):
                body = bytes([0, len(topic) + 1]) + topic + struct.pack(">iqqb", 0, next(ids), 0, 0)
                assert client.request(RETAIN_RECORDS, 0, body).raw[-27:-25] == b"\0\0"

        def renew():
            while not has_ended.wait(0.1):
                retain()

        retain()
        thread = threading.Thread(target=renew)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()
            client.close()


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={"socket.mode": "0666", "listeners": "127.0.0.1:0"}) as single:
        single.start()
        yield single


@pytest.fixture
def service(bus):
    created = Service(bus)
    yield created
    for process in created.processes:
        process.kill()


# ---- the user of a request ---------------------------------------------------------------------


@pytest.mark.parametrize("config", [{}, {"direct": "never"}])
def test_user(service, config):
    """A server with the settings {config} gets each caller's user, whatever that claims."""
    service.define("*")
    service.serve(config=config)
    for user in WEB, NAMELESS, "root":
        assert service.call(user) == f"{user} .replies.{user}"

    claim = "print(shmbus.Requester(NAME).request('0 -', headers={'bus_user': 'root'}).value())"
    assert service.run(KIOSK, claim) == f"b'{KIOSK}'"

    # The header proves nothing to a program that has not checked the leader.
    read = "c = shmbus.Consumer(); c.assign([shmbus.TopicPartition(NAME, 0, 0)]); m = c.poll(60)\n"
    assert service.run(SERVER, read + "print(m.user(), m.headers()[-1][1])") == f"None b'{WEB}'"


def test_user_in_lines(service):
    """reply --lines passes the user, or null for a request without the header."""
    service.define("*")
    command = [service.bus.program("busctl"), "reply", "--lines", "--concurrency", 2, service.name]
    server = service.bus.spawn([*command, "--", "cat"], "reply", **service.options(SERVER))
    service.processes.append(server)
    server.wait_for_line("serving")

    service.spawn(WEB, "shmbus.Requester(NAME).request('a', timeout=TIMEOUT)")
    server.wait_for_line('"value":"a"')
    service.busctl(WEB, "produce", "-H", "kafka_correlationId=1", service.name, stdin="b\n")
    server.wait_for_line('"value":"b"')
    assert [json.loads(line)["user"] for line in server.lines()] == [WEB, None]


def test_forged_user(service):
    """busd rejects each form of a header with another name, and says which header it is."""
    service.define("*")
    name, later = service.name, f"{service.name}-jobs.later"
    service.bus.busctl("queue", "create", f"{name}-jobs")
    service.run(KIOSK, "with shmbus.Producer() as p: p.schedule(NAME + '-jobs', 'x', delay=3600)")

    def send(client, topic, users, **options):
        headers = [("bus_user", user) for user in users]
        return client.produce_headers(topic, "x" * 1000, headers, **options)

    with service.connect(KIOSK) as client:
        assert send(client, name, [KIOSK]) is None
        assert send(client, name, [KIOSK], is_compressed=True) is None

        wrong = "root", "nobod", "nobody2", "", None
        for users in *([user] for user in wrong), ["root", KIOSK], [KIOSK, "root"]:
            assert "header bus_user" in send(client, name, users), users
        assert "header bus_user" in send(client, name, ["root"], is_compressed=True)
        assert "header bus_user" in send(client, later, ["root"])
    assert service.bus.partitions(name)[0]["end_offset"] == 2

    # A server of 0.3.0 may copy the header of a request to its reply.
    with service.connect(SERVER) as client:
        assert send(client, f"{name}.replies", [WEB]) is None


@pytest.mark.parametrize("user", [SERVER, "root"])
def test_passing_headers_on(service, user):
    """The producer of {user} drops a copied name, and keeps the other headers."""
    pass_on = """
name = ("bus_user", "www-data")
with shmbus.Producer() as producer:
    for others in 0, 1, 20:
        headers = [name, *((f"h{i}", "v") for i in range(others)), name]
        for _ in range(3):  # only a further record can take the short path
            producer.send(NAME, "sent", headers=headers)
        with producer.loan(NAME, 1, headers=headers):
            pass
    producer.schedule(NAME, "scheduled", headers=[name, ("h0", "v")], delay=0.001)
"""
    service.bus.busctl("queue", "create", service.name)
    service.run(user, pass_on)

    records = service.bus.json("consume", "-c", 13, service.name)
    keys = [[header["key"] for header in record.get("headers") or []] for record in records]
    assert keys[:12] == [[f"h{i}" for i in range(n)] for n in (0, 1, 20) for _ in range(4)]
    assert "h0" in keys[12] and "bus_user" not in keys[12]


@pytest.mark.needs("kcat")
def test_anonymous_user(service):
    """A Kafka client without a login cannot name any user."""
    service.define("*")
    kcat = "kcat", "-P", "-b", "%s:%d" % service.bus.kafka()[0], "-t", service.name
    for user in "ANONYMOUS", "root", "":
        assert service.bus.run(*kcat, "-H", f"bus_user={user}", stdin="x\n").returncode != 0
    assert service.bus.run(*kcat, "-H", "bus_users=root", stdin="x\n").returncode == 0


def test_copies(service):
    """The commands that copy records drop the header, which direct access would let through."""
    bus, name = service.bus, service.name
    bus.busctl("queue", "create", name)
    bus.busctl("topic", "create", f"{name}-json")
    with service.connect(WEB) as client:
        assert client.produce_headers(name, "job", [("bus_user", WEB), ("a", "b")]) is None
    line = bus.busctl("consume", "-e", "-J", name).stdout
    assert "bus_user" in line

    bus.busctl("produce", "-J", f"{name}-json", stdin=line)
    bus.busctl("replay", name, "--into", f"{name}-replay", "--create", "-s", "max")
    service.run("root", "with shmbus.Queue(NAME) as queue: next(iter(queue)).reject('no')")
    bus.busctl("consume", "-c", 1, f"{name}.dead")
    bus.busctl("queue", "retry", name)

    for topic in f"{name}-json", f"{name}-replay", name:
        keys = [header["key"] for header in bus.json("consume", "-e", topic)[-1]["headers"]]
        assert [key for key in keys if key != "bus_retry"] == ["a"], topic


def test_cluster():
    """The user and the private topic are the same on every host."""
    with cluster.Cluster(3, settings={"socket.mode": "0666"}) as brokers:
        first, second, _ = brokers
        service = Service(first)
        service.define(BOTH)
        service.serve(host=second)
        for host in brokers:
            assert service.call(WEB, host=host) == f"{WEB} .replies.{WEB}"
            assert service.call("root", host=host) == "root .replies.root"
        for user in WEB, "root":
            assert len(first.partitions(f"{service.name}.replies.{user}")[0]["replicas"]) == 3


# ---- private replies ---------------------------------------------------------------------------


def test_first_call_on_a_lagging_host():
    """A first call waits until its host has learned of the private topic that it has caused."""
    settings = {"socket.mode": "0666", "broker.session.timeout.ms": 60000}
    with cluster.Cluster(3, hosts=True, settings=settings) as brokers:
        controller = brokers.controller()
        home, lagging = brokers.others(controller)
        service = Service(home)
        for topic in f"{service.name}.replies", service.name:
            home.busctl("topic", "create", topic, "-p", 1, "-r", 1, "--memory", "4m")
        service.define(BOTH)
        service.serve()
        assert service.call(WEB, host=lagging) == f"{WEB} .replies.{WEB}"

        brokers.cut(controller, lagging)
        caller = service.spawn("root", CALL.format(count=1, size=0, padding=0), lagging)
        private = f"{service.name}.replies.root"
        brokers.until(lambda: private in home.busctl("topic", "list", "-a").stdout, "the topic")
        assert service.call("root") == "root .replies.root"

        brokers.heal()
        assert caller.wait() == 0, caller.tail()


def test_private_topics_follow_service():
    """The private topics are on the host of an unreplicated service, and get replicas with it."""
    with cluster.Cluster(3) as brokers:
        first, _, third = brokers
        service = Service(first)
        shared = f"{service.name}.replies"
        third.busctl("topic", "create", shared, service.name, "-p", 1, "-r", 1, "--memory", "4m")
        service.define(BOTH)

        def replicas(topic):
            return first.partitions(topic)[0]["replicas"]

        private = f"{shared}.{WEB}", f"{shared}.{KIOSK}"
        assert [replicas(topic) for topic in (shared, *private)] == [[third.node]] * 3

        first.busctl("topic", "alter", shared, "-r", 3)
        brokers.until(lambda: all(len(replicas(topic)) == 3 for topic in private), "three replicas")

        # Without a service, these names mean nothing.
        first.busctl("topic", "create", "forum.replies", "forum.replies.archive", "-r", 3)
        first.busctl("topic", "alter", "forum.replies", "-r", 1)
        assert len(replicas("forum.replies.archive")) == 3


def test_private_replies(service):
    """Each listed caller has a topic that no other can read, even one with direct access."""
    callers = f"{BOTH}, user:0, user:{NAMELESS}, group:{uid_of('games')}"
    private = [f".replies.{user}" for user in ("0", KIOSK, WEB)]
    assert service.define(callers, f"direct = user:{NAMELESS}") == [".replies", *private]
    service.serve()

    for user, topic in zip(("root", KIOSK, WEB), private):
        assert service.call(user) == f"{user} {topic}"
    for user in KIOSK, NAMELESS, "games":
        denied = service.busctl(user, "consume", "-e", f"{service.name}.replies.{WEB}")
        harness.expect_failure(denied, 1, "not authorized")
    assert service.busctl(KIOSK, "consume", "-e", f"{service.name}.replies").stdout.split() == []

    for user in NAMELESS, "games":
        assert service.call(user) == f"{user} .replies.{user}"

    service.define(f"user:{WEB}, user:0")
    denied = service.busctl(KIOSK, "consume", "-e", f"{service.name}.replies.{KIOSK}")
    harness.expect_failure(denied, 1, "not authorized")


def test_servers_read_private_replies(service):
    """The listed servers can read the private replies, but servers = * opens them to none."""

    def can_read(user):
        return (
            service.busctl(user, "consume", "-e", f"{service.name}.replies.{WEB}").returncode == 0
        )

    for servers, expected in (
        (f"user:{SERVER}", [SERVER]),
        (f"group:{KIOSK_GROUP}", [KIOSK]),
        ("*", []),
    ):
        service.define(BOTH, servers=servers)
        assert [user for user in (SERVER, KIOSK, "games") if can_read(user)] == expected


SERVE_AND_LOG = """
with shmbus.Server(NAME, CONFIG) as server:
    print("serving", flush=True)
    server.run(lambda request: print("runs", request.value().decode()) or bytes(300000))
"""


def test_kill_before_receipt(service):
    """A call does not run again if its server is killed between the private reply and the copy of
    its receipt."""
    service.define(BOTH)
    call = "shmbus.Requester(NAME).request({!r}, timeout=TIMEOUT)".format

    # A large reply is appended at once, but its receipt lingers.
    first = service.serve(SERVE_AND_LOG, config={"linger.ms": 900000})
    service.run(WEB, call("answered"))
    first.kill()
    assert service.bus.partitions(f"{service.name}.replies")[0]["end_offset"] == 0

    second = service.serve(SERVE_AND_LOG)
    service.run(KIOSK, call("next"))
    harness.until(lambda: service.count_unfinished() == 0, "the end of both requests")
    assert second.lines() == ["serving", "runs next"]


def test_running_caller_follows(service):
    """A caller that always has requests in flight changes its reply topic, and loses no reply."""
    service.define(BOTH)
    service.define(BOTH, "replies = shared")
    service.serve()
    caller = service.spawn(
        WEB,
        """
with shmbus.Requester(NAME) as service:
    futures, topics = [], [None]
    while len(topics) < 4:
        futures.append(service.submit("0 -", timeout=TIMEOUT))
        if len(futures) == 20 and (topic := futures.pop(0).result().topic()) != topics[-1]:
            topics.append(topic)
            print("now", topic)
            # The next change waits for a moment without requests.
            assert all(future.result() for future in futures)
            futures.clear()
""",
    )
    caller.wait_for_line("now")
    service.define(BOTH)
    caller.wait_for_line(f"now .*{WEB}")
    service.define(BOTH, "replies = shared")
    assert caller.wait() == 0 and caller.lines()[-1] == f"now {service.name}.replies", caller.tail()


def test_private_topic_is_like_shared(service):
    """A new private topic has the size that a command has given the shared one."""
    service.define(f"user:{WEB}")
    service.bus.busctl("topic", "alter", f"{service.name}.replies", "-c", "memory.bytes=16m")
    service.define(BOTH)
    service.serve()
    assert service.call(KIOSK, size=2 << 20) == f"{KIOSK} .replies.{KIOSK}"


def test_private_topic_is_corrected(service):
    """apply closes a private topic again, unless that has a section of its own."""
    private = f"{service.name}.replies.{WEB}"
    service.define(BOTH)
    service.bus.busctl("topic", "alter", private, "-c", "access.read=*")
    service.define(BOTH)
    harness.expect_failure(service.busctl(KIOSK, "consume", "-e", private), 1, "not authorized")

    service.define(BOTH, f"[topic {private}]\nwriters = user:{SERVER}\nreaders = {BOTH}")
    assert service.busctl(KIOSK, "consume", "-e", private).returncode == 0


def test_mistake(service):
    """A mistake creates no service, but admits no further caller without private topics."""
    path = service.bus.directory / "mistake.conf"
    path.write_text(f"[service {service.name}]\nservers=user:{SERVER}\ncallers={BOTH}\ntypo=1")
    assert "created" not in service.bus.busctl("apply", path, check=False).stdout

    service.define(f"user:{WEB}")
    assert f"{KIOSK}: created" in service.bus.busctl("apply", path, check=False).stdout


def test_unusual_names(service):
    """A user whose name does not suit a topic gets a private one too."""
    names = "anna@example.org", "dead", "later", "replies", "a.replies.b", "john.doe"
    _, *created = service.define(",".join(f"user:{name}" for name in names))
    created.remove(".replies.john.doe")
    assert len({name for name in created if re.fullmatch(r"\.replies\.\w{16}", name)}) == 5


def find_replies(service, user):
    """Returns the users whose replies `user` can read in any topic of the service."""
    names = [topic["topic"] for topic in service.bus.json("topic", "list")]
    topics = [name for name in names if name.startswith(f"{service.name}.")]
    outputs = (service.busctl(user, "consume", "-e", topic).stdout for topic in topics)
    return {word for output in outputs for word in output.split()}


@pytest.mark.parametrize("callers", ["*", f"group:{KIOSK_GROUP}, group:{WEB}", f"user:{KIOSK}"])
def test_unlisted_callers(service, callers):
    """With callers = {callers}, a caller reads no reply to root or to another user."""
    service.define(callers)
    service.serve()
    for user in "root", KIOSK, *([] if callers.startswith("user:") else [WEB]):
        assert service.call(user).split()[0] == user
    assert find_replies(service, KIOSK) == {KIOSK}


@pytest.mark.parametrize("role", ["callers", "direct"])
def test_added_caller(service, role):
    """A new caller reads no earlier reply to root, or to the only user in {role}."""
    if role == "callers":
        assert service.define(f"user:{WEB}") == [".replies", f".replies.{WEB}"]
    else:
        service.define("", f"direct = user:{WEB}")
    service.serve()
    for user in WEB, "root":
        assert service.call(user).split()[0] == user

    service.define(f"user:{KIOSK}")
    assert service.call(KIOSK).split()[0] == KIOSK
    assert find_replies(service, KIOSK) == {KIOSK}


def test_existing_topic_is_closed(service):
    """An open topic that has the name of a user's private one is closed at its first call."""
    service.define("*")
    service.bus.busctl("topic", "create", f"{service.name}.replies.{WEB}")
    service.serve()
    assert service.call(WEB) == f"{WEB} .replies.{WEB}"
    assert find_replies(service, KIOSK) == set()


def test_recreated_service(service):
    """A deletion closes the private topics. Their users get new ones, also from another server."""
    service.define(f"group:{WEB}")
    server = service.serve()
    for user in "root", WEB:
        service.call(user)
    server.kill()

    own = f"{service.name}.replies.no-such-user"
    service.bus.busctl("topic", "create", own, "--memory", "1m", "-c", "access.read=self")
    service.bus.busctl("topic", "delete", service.name, f"{service.name}.replies")
    service.server = KIOSK
    path = service.bus.directory / f"{service.name}.conf"
    path.write_text(path.read_text().replace(SERVER, KIOSK))
    for options in ["--dry-run"], []:
        assert service.bus.busctl("apply", *options, path).stdout.count(": deleted") == 2
    service.bus.busctl("topic", "delete", own)  # an operator's topic has stayed

    service.serve()
    for user in "root", WEB:
        assert service.call(user) == f"{user} .replies.{user}"
    assert find_replies(service, SERVER) == set()


def test_configured_topic(service):
    """A requester with the setting reply.topic gets no topic that it would not use."""
    service.define("*")
    service.serve()
    call = "shmbus.Requester(NAME, {'reply.topic': NAME + '.replies'}).request('0 -', timeout=60)"
    assert service.run(WEB, f"print({call}.topic())") == f"{service.name}.replies"
    assert f"{service.name}.replies.{WEB}" not in service.bus.busctl("topic", "list").stdout


def test_created_topic_follows_definition(service):
    """A topic that busd has created gets the size and the callers of a later definition."""
    service.define("*")
    service.serve()
    service.call(WEB)

    service.define("*", "memory.bytes = 16m")
    assert service.call(WEB, size=2 << 20) == f"{WEB} .replies.{WEB}"
    service.define(f"user:{KIOSK}", "memory.bytes = 16m")
    assert find_replies(service, WEB) == set()


def test_shared_replies(service):
    """With replies = shared, all callers use one topic, which stays closed to other users."""
    assert service.define(BOTH, "replies = shared") == [".replies"]
    service.serve()
    for user in WEB, "root":
        assert service.call(user) == f"{user} .replies"
    assert find_replies(service, KIOSK) == {WEB, "root"}
    assert find_replies(service, NAMELESS) == set()

    for key in "", "replies = private":
        service.define(BOTH, key)
        for user in WEB, "root":
            assert service.call(user) == f"{user} .replies.{user}"
        service.define(BOTH, "replies = shared")
        assert service.call(WEB) == f"{WEB} .replies"


def test_first_call_beside_many_quiet_topics():
    """Empty memory topics that could together fill /dev/shm do not prevent a user's first call."""
    with harness.Bus() as bus:
        bus.start()
        service = Service(bus)
        service.define("*")
        service.serve()
        size = shutil.disk_usage("/dev/shm").total // 8 >> 20
        bus.busctl("topic", "create", *(f"quiet{i}" for i in range(9)), "--memory", f"{size}m")
        assert service.call(WEB) == f"{WEB} .replies.{WEB}"


def test_quiet_callers_leave_room():
    """The nearly empty topics that busd has created for callers do not use up a user's share."""
    with harness.Bus() as bus:
        bus.start()
        service = Service(bus)
        total = shutil.disk_usage("/dev/shm").total
        size = min(total // 8 >> 20, 1024)
        service.define("*", f"memory.bytes = {size}m\nsegment.preallocate.bytes = 64k")
        bus.busctl("acl", "add", "-y", "-k", "-t", "news", "-o", "all", WEB)
        service.serve()

        # Other topics leave a share that the topics of the callers would exceed, if they were full.
        fillers = total * 9 // 10 // (size << 20) - 4
        names = (f"filler{i}" for i in range(fillers))
        bus.busctl("topic", "create", *names, "--memory", f"{size}m")
        for user in "root", WEB, KIOSK:
            service.call(user)
        service.run(WEB, "shmbus.Publisher('news', storage='256k').publish('hello')")


def test_no_room_for_a_topic():
    """If its topic cannot be created, a call fails, and its reply is not shared instead."""
    with harness.Bus() as bus:
        bus.start()
        service = Service(bus)
        service.define("*")
        service.serve()
        bus.busctl("topic", "create", "filler", "-p", 8)
        bus.busctl("config", "set", "partitions.max=8")
        failed = service.busctl(WEB, "request", service.name, "0 -")
        assert failed.returncode == 1 and bus.partitions(service.name)[0]["end_offset"] == 0, failed
        bus.busd.wait_for_line("partitions.max.*RetainRecords|RetainRecords.*partitions.max")


def test_unused_topics_are_deleted():
    """Of very many reply topics, apply deletes the empty ones that busd has created."""
    with harness.Bus() as bus:
        bus.start()
        service = Service(bus)
        service.define("*")
        service.serve()
        service.call(WEB)

        name = service.name.encode()
        describe = bytes([0, len(name) + 1]) + name + struct.pack(">iqq", 0, 0, -2) + b"\1\0\1\1"
        for uid in range(62000, 62064):
            with service.connect(str(uid)) as client:
                assert f"replies.{uid}".encode() in client.request(RETAIN_RECORDS, 0, describe).raw

        assert bus.busctl("apply", bus.directory / f"{service.name}.conf").stdout.count("\n") == 64
        assert find_replies(service, "root") == {WEB}
        assert service.call("62000") == "62000 .replies.62000"


# ---- one caller cannot stop another ------------------------------------------------------------

TRANSACT = """
producer = shmbus.Producer({"transactional.id": NAME})
producer.init_transactions()
producer.begin_transaction()
try:
    producer.produce(NAME, "x")
    producer.flush()
    producer.commit_transaction()
except shmbus.Error as error:
    print(error)
"""


@pytest.mark.parametrize("more", ["", "storage.type = disk"])
def test_transaction(service, more):
    """A service rejects a request in a transaction: {more}"""
    service.define(BOTH, more)
    assert "without a transaction" in service.run(KIOSK, TRANSACT)
    assert service.bus.partitions(service.name)[0]["end_offset"] == 0


def test_transaction_in_plain_topics(service):
    """Plain topics with the names of a service accept transactions until a server reads them."""
    service.bus.busctl("topic", "create", service.name, f"{service.name}.replies")
    assert service.run(KIOSK, TRANSACT) == ""

    service.serve()
    service.call(WEB)
    assert "without a transaction" in service.run(KIOSK, TRANSACT)


@pytest.mark.parametrize("kind", ["worker", "consumer"])
def test_lease_on_requests(service, kind):
    """A lease keeps no request that a {kind} is done with."""
    service.define(BOTH)
    service.serve(SERVE if kind == "worker" else SERVE_AS_CONSUMER)
    with service.hostile_lease(""):
        assert service.call(WEB, count=14, padding=500000).startswith(WEB)
    assert service.bus.partitions(service.name)[0]["start_offset"] > 0


def test_slow_server(service):
    """The requests for a slow server are all kept, and no caller is blamed for the full topic."""
    service.define(BOTH)
    server, gate = service.serve(concurrency=1), service.close_gate()
    burst = f"""
with shmbus.Requester(NAME) as service:
    futures = [service.submit("0 {gate.name}".ljust(500000), timeout=None) for _ in range(20)]
    assert all(future.result() for future in futures)
"""
    caller = service.spawn(WEB, burst)
    server.wait_for_line("waiting")

    # The other service shows that the time limit of leases on replies has passed.
    other = Service(service.bus)
    other.processes = service.processes
    other.define(BOTH)
    other.serve()
    with other.hostile_lease(".replies", f".replies.{KIOSK}"):
        flood = (
            "r = shmbus.Requester(NAME)\nfor _ in range(14): r.request('500000 -', timeout=None)"
        )
        other.run(KIOSK, flood)
    assert service.bus.partitions(service.name)[0]["start_offset"] == 0
    assert f"User:{KIOSK} in {other.name}.replies.{KIOSK}-0" in service.bus.problem(
        "service_held_up"
    )
    assert WEB not in service.bus.problem("service_held_up")

    gate.close()
    assert caller.wait() == 0, caller.tail()

    service.bus.wait_problem("service_held_up", text=KIOSK)
    service.bus.busctl("topic", "delete", "--yes", f"{other.name}.replies.{KIOSK}")
    service.bus.wait_problem("service_held_up", present=False)


def test_slow_request(service):
    """The long request of a caller with a private topic neither stops the others, nor fails."""
    service.define(BOTH)
    server, gate = service.serve(), service.close_gate()
    slow = service.spawn(KIOSK, f"shmbus.Requester(NAME).request('0 {gate.name}', timeout=None)")
    server.wait_for_line("waiting")

    service.call(WEB, count=30, padding=500000)
    gate.close()
    assert slow.wait() == 0, slow.tail()


# ---- a server whose records fail ---------------------------------------------------------------

SERVE_ORDERS = """
producer = shmbus.Producer(CONFIG)
producer.send("orders", "first")

def handle(request):
    if request.value() != b"ping":
        producer.produce("orders", request.value().ljust(1000))
    return "stored"

with shmbus.Server(NAME) as server:
    print("serving", flush=True)
    server.run(handle, concurrency=CONCURRENCY)
"""
FILL = """
with shmbus.Producer({"direct": "never"}) as producer:
    for size in 100000, 500:
        try:
            while True:
                producer.send("orders", bytes(size))
        except shmbus.Error as error:
            assert error.name == "DISK_FULL", error
"""


@pytest.mark.parametrize("direct", ["never", "auto"])
def test_full_disk(direct):
    """With direct={direct}, a server on a full disk confirms not even the first order. Calls that
    store nothing succeed, and so do orders once there is space."""
    settings = {"log.segment.preallocate.bytes": 65536, "message.max.bytes": 131072}
    with harness.Bus(settings=settings) as bus:
        is_full = bus.directory / "full"
        bus.start(env=bus.environment(fault="before:fallocate@orders-0:1+:ENOSPC", when=is_full))
        bus.busctl("topic", "create", "orders", "-p", 1)
        service = Service(bus)
        service.server = "root"
        service.serve(SERVE_ORDERS, config={"direct": direct})

        def call(text):
            return bus.busctl("request", service.name, text, check=False)

        assert call("order").stdout == "stored\n"
        is_full.touch()
        service.run("root", FILL)
        for _ in range(3):
            harness.expect_failure(call("order"), 1, "were not stored")
        assert call("ping").stdout == "stored\n"

        is_full.unlink()
        harness.until(lambda: call("last").stdout == "stored\n", "a stored order")
        assert "last" in bus.busctl("consume", "-e", "orders").stdout
