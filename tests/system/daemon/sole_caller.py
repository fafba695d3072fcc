# SPDX-License-Identifier: Apache-2.0
"""The only listed caller of a service appends its requests itself, and cannot forge its name; see
docs/design/direct-writes.md. kill_steps.py, fuzz_solo.c and upgrade.py have further cases."""

import base64
import contextlib
import ctypes
import os
import select
import shutil
import struct
import subprocess

import harness
import kafka_wire
import programs
import pytest
import web
from programs import OTHER, PANEL, SENSOR, Program, define

pytestmark = programs.NEEDS

SERVER, CALLER = SENSOR, PANEL
FETCH = 1

SERVE = """
ran, errors, gate = [], [], threading.Event()
def handle(request):
    ran.append((request.user(), request.value()[:20].decode().strip()))
    if request.value().startswith(b"slow"):
        gate.wait()
    return str(request.user())
def serve():
    try:
        shmbus.Server("s", settings).run(handle)
    except Exception as error:
        errors.append(repr(error))
threading.Thread(target=serve, daemon=True).start()
"""

CALL = """
requester, replies, errors, stops = shmbus.Requester("s"), [], [], threading.Event()
def call(value):
    return requester.request(value, timeout=60).value().decode()
def call_until_stopped():
    while not stops.wait(0.002):
        try:
            replies.append(call(f"{os.getpid()} {len(replies)}"))
        except shmbus.Error as error:
            return errors.append(error.name)
stream = threading.Thread(target=call_until_stopped, daemon=True)
"""


def service(*callers, more=""):
    users = ", ".join(f"user:{uid}" for uid in callers)
    return f"[service s]\nservers = user:{SERVER}\ncallers = {users}\n{more}\n"


class Server(Program):
    def __init__(self, bus, **settings):
        super().__init__(bus, SERVER)
        self.run(f"settings = {settings}; exec({SERVE!r})")

    def ran(self):
        """Returns the user and the value of each request so far. No poll may have failed."""
        assert self.run("errors") == []
        return [tuple(request) for request in self.run("ran")]


class Caller(Program):
    def __init__(self, bus, uid=CALLER, container=False):
        super().__init__(bus, uid, container)
        self.uid = uid
        self.run(f"exec({CALL!r})")

    def call(self, value):
        """Returns the name that the server has got. Waits for a server that is still starting."""

        def attempt():
            self.begin(f"call({value!r})")
            name, error = self.result()
            assert error is None or "NoResponders" in error
            return name

        return harness.until(attempt, "a server")

    def submit(self, value, size=0):
        """Appends a request, whose future is `sent`."""
        self.run(f"sent = requester.submit({value!r}.ljust({size}), timeout=60)")
        harness.until(lambda: self.has_written(value), "the append")

    def has_written(self, value):
        return any(value.encode() in path.read_bytes() for path in self.files("/s-0/"))

    def wait_direct(self):
        harness.until(lambda: self.call("x") and self.listed() == [("direct", None)], "direct")

    def reason(self):
        [(path, reason)] = self.listed()
        assert path == "busd"
        return reason

    def wait_for_calls(self, more=5):
        count = self.run("len(replies)") + more
        harness.until(lambda: self.run(f"errors or len(replies) >= {count}"), "further calls")
        assert self.run("errors") == []

    def forge(self, value, files=None):
        """Makes the request with `value` name the user OTHER, and corrects the CRC."""
        for path in files or self.files("/s-0/"):
            with open(path, "r+b") as file:
                content, end = file.read(), 0
                while value.encode() in content[end:]:
                    start, end = end, end + 12 + struct.unpack_from(">i", content, end + 8)[0]
                    if value.encode() in content[start:end]:
                        head, _, tail = content[start + 21 : end].rpartition(b"%d" % self.uid)
                        body = b"%s%d%s" % (head, OTHER, tail)
                        crc = struct.pack(">I", kafka_wire.crc32c(body))
                        return os.pwrite(file.fileno(), crc + body, start + 17)
        raise AssertionError(f"the caller has no request {value!r}")


@pytest.fixture
def bus():
    with harness.Bus(settings=web.LISTENER) as own:
        own.start()
        yield own


def begin(bus, container=False, **settings):
    """Returns a server with `settings`, and its only caller, which is direct."""
    define(bus, service(CALLER))
    server, caller = Server(bus, **settings), Caller(bus, container=container)
    assert caller.call("first") == str(CALLER)
    assert caller.listed() == [("direct", None)]
    return server, caller


def read_in_console(bus):
    def attempt():
        response = web.get(bus, "/api/records?topic=s&partition=0&offset=0")
        return response.status != 503 and response

    records = harness.until(attempt, "the console").json()["records"]
    headers = [header["value"] for record in records for header in record["headers"]]
    return str([base64.b64decode(value["base64"]) for value in headers])


READERS = {
    "libbus": lambda bus: bus.busctl("consume", "-e", "-J", "s").stdout,
    "Fetch": lambda bus: bus.busctl("consume", "-e", "-J", "-X", "direct=never", "s").stdout,
    "console": read_in_console,
}


@pytest.mark.parametrize("place", ["host", "container"])
def test_stays_direct(bus, place):
    """A busy caller keeps its files while busd and an operator read the requests: {place}."""
    server, caller = begin(bus, container=place == "container")
    Server(bus)
    generation = caller.files(".ctl")[0].stat().st_ino

    # Like the monitor of busd, the last two commands read the oldest unfinished request.
    caller.submit("slow")
    caller.run("stream.start()")
    for read in READERS.values():
        caller.wait_for_calls()
        assert str(CALLER) in read(bus)
    for command in "top -b -n 1", "queue describe s":
        bus.busctl(*command.split())

    caller.wait_for_calls()
    assert [path.stat().st_ino for path in caller.files(".ctl")] == [generation]
    assert caller.listed() == [("direct", None)]
    assert {user for user, _ in server.ran()} == {str(CALLER)}


def test_segment_is_late(bus):
    """A caller that lacks the newest segment sends its request via busd, instead of polling."""
    server, caller = begin(bus)
    other = Caller(bus)
    for _ in range(25):
        other.run("call('two segments on'.ljust(100_000))")

    before = web.count_requests(bus, "Produce")
    with bus.paused():
        caller.run("sent = requester.submit('late', timeout=60)")
        caller.begin("requester.request('expires', timeout=1)")
        assert "TimedOut" in caller.result()[1]

    assert caller.run("sent.result().value().decode()") == str(CALLER)
    assert web.count_requests(bus, "Produce") > before
    assert server.ran().count((str(CALLER), "late")) == 1
    assert caller.listed() == [("direct", None)]


@pytest.mark.parametrize("direct", ["auto", "never"])
def test_server_gets_no_false_name(bus, direct):
    """A server with direct={direct} passes over a forged request, and its poll does not fail."""
    server, caller = begin(bus, direct=direct)

    # A server that fetches gets one request even while it is stopped, so it must be busy instead.
    caller.submit("slow")
    harness.until(lambda: len(server.ran()) == 2, "the slow request")
    caller.submit("forged")
    caller.forge("forged")
    server.run("gate.set()")

    bus.busd.wait_for_line("s-0: its sole writer has stored an invalid batch")
    assert caller.call("later") == str(CALLER)
    assert server.ran() == [(str(CALLER), value) for value in ("first", "slow", "later")]


@pytest.mark.parametrize("size", [0, 100_000])
def test_consumer_gets_no_false_name(bus, size):
    """A consumer that is in the segment already checks the name in its copy: {size} bytes."""
    _, caller = begin(bus)
    reader = Program(bus, SERVER)
    reader.run("consumer = open_consumer('s'); receive(consumer, 'first')")
    caller.submit("forged", size)
    caller.run("sent.result()")
    caller.forge("forged")

    caller.call("later")
    assert reader.run("receive(consumer, 'later')") == ["later"]


@pytest.mark.parametrize("reader", READERS)
def test_name_outlasts_busd_and_right(bus, reader):
    """A removed caller cannot forge its old requests, even after a restart of busd: {reader}."""
    _, caller = begin(bus)
    caller.call("forged")
    with open(caller.files("/s-0/0")[0], "r+b") as kept:
        define(bus, service(OTHER))
        bus.kill()
        caller.forge("forged", [f"/proc/self/fd/{kept.fileno()}"])

    bus.start()
    assert str(OTHER) not in READERS[reader](bus)
    bus.busd.wait_for_line("s-0: its sole writer has stored an invalid batch")


def test_compaction(bus):
    """Compaction copies no false name into a file whose readers would not check it."""
    _, caller = begin(bus)
    for key, value in ("a", "old"), ("a", "new"), ("b", "forged"):
        caller.run(f"requester.request({value!r}, key={key!r})")
    with open(caller.files("/s-0/0")[0], "r+b") as kept:
        caller.kill()
        caller.forge("forged", [f"/proc/self/fd/{kept.fileno()}"])

    bus.busctl("topic", "alter", "s", "-c", "cleanup.policy=compact")
    bus.busctl("topic", "compact", "s", check=False)
    assert str(OTHER) not in READERS["Fetch"](bus)


def test_response_is_a_copy(bus):
    """A caller cannot change a Fetch response that waits in busd for a slow client."""
    _, caller = begin(bus)
    for _ in range(8):
        caller.run("call(bytes(80_000))")
    caller.call("forged")

    with kafka_wire.Client(bus.socket) as client:
        client.send(FETCH, 4, kafka_wire.fetch("s", 0, 0))
        harness.until(lambda: select.select([client.socket], [], [], 0)[0], "the response")
        caller.forge("forged")
        response = client.receive().raw
    assert b"forged" in response and b"%d" % OTHER not in response


def test_call_of_root(bus):
    """The caller gets no request of root, and is direct again only when that one is finished."""
    server, caller = begin(bus)
    servers = server, Server(bus)
    root = Caller(bus, 0)
    with open(caller.files("/s-0/0")[0], "rb") as kept:
        root.run("sent = requester.submit('slow secret', timeout=60)")
        harness.until(lambda: bus.partitions("s")[0]["end_offset"] == 2, "the request of root")
        caller.call("beside")
        assert "unfinished requests of another user" in caller.reason()
        assert b"secret" not in kept.read()

    for server in servers:
        server.run("gate.set()")
    assert root.run("sent.result().value().decode()") == "root"
    caller.wait_direct()
    assert not caller.has_written("secret")


def test_definition_changes_under_traffic(bus):
    """A second caller is added, and the first one removed. Each call runs once, under its name."""
    server, first = begin(bus)
    first.run("stream.start()")
    first.wait_for_calls()

    define(bus, service(CALLER, OTHER))
    second = Caller(bus, OTHER)
    second.run("stream.start()")
    for caller in first, second:
        caller.wait_for_calls()
        assert "name only this user in callers" in caller.reason()

    # The first caller still has its files, in which readers would now accept the other name.
    define(bus, service(OTHER))
    harness.until(lambda: first.run("errors"), "the denial")
    successor = Caller(bus, OTHER)
    successor.call("successor")
    assert "another user has appended directly" in successor.reason()

    second.run("stops.set(); stream.join()")
    ran = server.ran()
    assert len(ran) == len(set(ran))
    for caller in first, second:
        assert set(caller.run("replies")) == {str(caller.uid)}
    assert (first.run("errors"), second.run("errors")) == (["TOPIC_AUTHORIZATION_FAILED"], [])

    successor.run("for _ in range(16): call(bytes(500_000))")  # two turns of the ring
    successor.wait_direct()


def test_topic_becomes_service(bus):
    """A sole writer loses the files in which no reader checks its name."""
    bus.busctl("topic", "create", "s", "--memory", "4m", "-c", f"access.write=self,user:{CALLER}")
    writer = Program(bus, CALLER)
    writer.send("unchecked", topic="s")
    assert writer.path("s") == "direct"

    bus.busctl("topic", "create", "s.replies", "--memory", "4m")
    writer.send("checked", topic="s")
    assert writer.path("s") != "direct"


def test_crashes_under_traffic(bus):
    """No call fails or runs twice while busd is killed, and the caller stays direct."""
    server, caller = begin(bus)
    caller.run("stream.start()")
    caller.wait_for_calls()
    bus.kill()
    bus.start()
    caller.wait_for_calls()

    ran = server.ran()
    assert len(ran) == len(set(ran))
    caller.run("stops.set(); stream.join()")
    caller.wait_direct()


def test_shm_is_emptied(bus):
    """A request that waits for a killed busd runs, although /dev/shm is emptied meanwhile."""
    define(bus, service(CALLER))
    server, caller = Server(bus), Caller(bus)
    caller.wait_direct()

    # The request gets the offset of an answered one. Among many servers, the first to fetch it may
    # have yet to restore its other connection, and still map the old log.
    server.run("for _ in range(15): threading.Thread(target=serve, daemon=True).start()")
    harness.until(lambda: len(server.files("/s-0/0", "r--s")) >= 16, "the servers to attach")
    answered = server.ran()
    directory = bus.memory_partition_dir("s")
    bus.kill()
    harness.until(lambda: not caller.run("requester.connected"), "the disconnection")
    caller.run("sent = requester.submit('waits', timeout=60)")
    caller.begin("requester.request('expires', timeout=2)")  # meanwhile, the backoffs diverge
    assert "TimedOut" in caller.result()[1]
    shutil.rmtree(next(path for path in directory.parents if path.name.startswith("shmbus-")))

    bus.start()
    harness.until(lambda: server.ran() != answered, "a request")
    assert server.ran() == [*answered, (str(CALLER), "waits")]


def test_way_back():
    """With metadata.version 1, whose first busd checks no name, requests pass through busd."""
    with harness.Bus(settings={"metadata.version.max": 1}) as bus:
        bus.start()
        define(bus, service(CALLER))
        Server(bus)
        caller = Caller(bus)
        caller.call("x")
        assert "cluster upgrade" in caller.reason()


@pytest.mark.undelayed("eight slow recoveries in a row outlast the wait of an attach")
@pytest.mark.parametrize("mode", ["batches", "field", "everything", "sizes"])
def test_hostile_caller(bus, mode):
    """The attack '{mode}' by the caller fails no poll of a server, and no call of another user."""
    partitions = 8
    define(bus, service(harness.NOBODY, more=f"partitions = {partitions}\nmemory.bytes = 1m"))
    server, root = Program(bus, SERVER), Program(bus, 0)
    server.run("responder, values = shmbus.Responder('s'), []; jobs = iter(shmbus.Queue('s'))")
    take = "job = next(jobs); values.append(job.value()); job.accept()"
    server.begin(f"while values.count(b'root') < {partitions}: {take}")
    harness.until(lambda: len(server.files(".ctl", "r--s")) >= partitions, "the server to attach")

    hostile = shutil.copy(harness.BUILD / "tests/system/fault/hostile", bus.directory)
    seed = os.environ.get("SHMBUS_SEED", 14)
    command = [hostile, bus.socket, "s", mode, seed, partitions, partitions]
    attacker = bus.spawn(command, "hostile", preexec=harness.drop_root)
    assert attacker.wait() == 0, attacker.tail()
    assert (bus.memory_partition_dir("s") / "solo-caller").exists()

    root.run(f"for i in range({partitions}): p.send('s', 'root', partition=i)")
    assert server.result() == [None, None]
    bus.expect_restart()


@contextlib.contextmanager
def small_shm():
    if ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) != 0:
        pytest.skip("cannot mount file systems")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "shm", "/dev/shm"], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", "/dev/shm"], check=True)


def fill_shm():
    with open("/dev/shm/filler", "wb", buffering=0) as filler, pytest.raises(OSError):
        while True:
            filler.write(bytes(1 << 20))


def test_call_of_root_in_full_shm():
    """If root's request has no space, only that one fails."""
    with small_shm(), harness.Bus() as bus:
        bus.start()
        server, caller = begin(bus)
        root = Caller(bus, 0)
        fill_shm()
        root.begin("call('refused')")
        assert "free some space in /dev/shm" in root.result()[1]
        assert caller.call("beside") == str(CALLER)

        os.unlink("/dev/shm/filler")
        assert root.call("later") == "root"
        assert ("root", "refused") not in server.ran()


def test_full_shm():
    """In a full /dev/shm, neither a reader nor the crash of a server loses a waiting request."""
    with small_shm(), harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        server, caller = begin(bus)
        caller.submit("slow")
        caller.run("waiting = [requester.submit(str(i), timeout=60) for i in range(20)]")
        harness.until(lambda: bus.partitions("s")[0]["end_offset"] == 22, "the requests")

        fill_shm()
        for read in READERS.values():
            assert read(bus).count(str(CALLER)) >= 22

        server.kill()
        Server(bus).run("gate.set()")
        assert (
            caller.run("[call.result().value().decode() for call in waiting]") == [str(CALLER)] * 20
        )


def test_uid_gets_a_name(bus):
    """A requester and a producer go on if their user has another name after a restart of busd."""
    server, caller = begin(bus)
    bus.busctl("topic", "create", "t", "-c", f"access.write=user:{CALLER}")
    caller.run("producer = shmbus.Producer({'direct': 'never'})")
    caller.run("producer.produce('t', 'old'); producer.flush()")

    passwd = bus.directory / "passwd"
    passwd.write_text(f"root:x:0:0::/:/bin/sh\nkiosk:x:{CALLER}:{CALLER}::/:/bin/sh\n")
    assert bus.stop() == 0
    bus.start(preexec=harness.bind_mount(passwd, "/etc/passwd"))

    # A request with the former name is rejected, until the requester has learned the new one.
    def attempt():
        caller.begin("call('x')")
        name, error = caller.result()
        assert error is None or "has not run" in error
        return name

    assert harness.until(attempt, "a reply") == "kiosk"
    assert server.ran()[1:] == [("kiosk", "x")]

    caller.run("[producer.produce('t', str(i)) for i in range(3)]; producer.flush()")
    assert bus.busctl("consume", "-e", "t").stdout.split() == ["old", "0", "1", "2"]
