# SPDX-License-Identifier: Apache-2.0
"""Tests busd on a host with several users: which of them it admits, what TCP clients may do, and
that no user can exhaust connections, descriptors, partitions, group memory or the space for
offsets.

The test runs as root, in a network namespace of its own."""

import contextlib
import itertools
import os
import re
import resource
import select
import socket
import struct

import harness
import kafka_wire as wire
import pytest

ANNA, BERT, CARL = 61001, 61002, 61003
GROUPS = {"shmbus": 61010, "shmbus-direct": 61011, "shmbus-admin": 61012}
OFFSET_COMMIT, JOIN_GROUP, SYNC_GROUP, CREATE_TOPICS, INCREMENTAL_ALTER_CONFIGS = 8, 11, 14, 19, 44
INVALID_COMMIT_OFFSET_SIZE, TOPIC_DENIED, CLUSTER_DENIED, GROUP_MAX_SIZE_REACHED = 28, 29, 31, 81
METADATA, ATTACH_BROKER, POLICY_VIOLATION = 3, 1008, 44
TCP = {"listeners": "127.0.0.1:0"}

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not harness.has_mount_namespaces(), reason="requires root and namespaces"
)


@pytest.fixture(scope="module", autouse=True)
def private_network():
    harness.private_network()


@contextlib.contextmanager
def running_bus(settings, *arguments, preexec=None):
    defaults = {**harness.SMALL_SEGMENTS, "group.initial.rebalance.delay.ms": 0}
    with harness.Bus(settings={**defaults, **settings}) as bus:
        os.chmod(bus.directory, 0o755)
        bus.start(*arguments, preexec=preexec)
        yield bus
        assert bus.stop() == 0, bus.busd.tail()


def connect(address, uid, *groups, **options):
    with harness.as_user(uid, *groups):
        return wire.Client(address, **options)


def is_served(client):
    try:
        return wire.API_VERSIONS in client.api_versions()
    except ConnectionError:
        return False


def is_admitted(address, uid, *groups):
    try:
        with connect(address, uid, *groups) as client:
            return is_served(client)
    except PermissionError:
        return False


def auto_create(client, name):
    response = client.request(METADATA, 0, struct.pack(">i", 1) + wire.text(name))
    return struct.unpack_from(">h", response.raw, response.raw.rindex(wire.text(name)) - 2)[0]


def exhausted_limits(bus):
    problems = bus.json("status")[0]["problems"]
    return "".join(problem["message"] for problem in problems if problem["check"] == "limits")


# ---- admission ----------------------------------------------------------------------------------


def test_personal_daemon():
    """A personal daemon admits only its own user.

    Root is admitted only on the Unix socket, because a TCP forwarder may run as root."""
    with harness.Bus(settings={"listeners": None, "socket.mode": None}) as bus:
        command = [bus.program("busd"), *bus.command()[1:]]
        os.chown(bus.directory, harness.NOBODY, harness.NOBODY)
        bus.busd = bus.spawn(command, "busd", env=bus.environment(), preexec=harness.drop_root)
        bus.busd.wait_for_line("ready")
        users = harness.NOBODY, 0, ANNA
        assert [is_admitted(bus.socket, uid) for uid in users] == [True, True, False]
        for address in bus.kafka():
            assert [is_admitted(address, uid) for uid in users] == [True, False, False]
        bus.busd.wait_for_line(f"connection rejected.*uid {ANNA}.*set listeners=127.0.0.1:9092")
        assert bus.stop() == 0, bus.busd.tail()


def test_default_listener_rejects_unknown_user():
    """The default listener rejects an unknown user."""
    with running_bus({"listeners": None}) as bus:
        bus.busctl("topic", "create", "t")
        address = bus.kafka()[0]
        with bus.paused():
            wire.Client(address).close()  # sent no request, so it is not logged
            for leave in wire.Client.close, wire.Client.reset:
                client = connect(address, ANNA)
                client.send(wire.PRODUCE, 3, wire.produce("t", wire.batch([b"one"]), acks=0))
                leave(client)
        assert is_admitted(address, 0)
        assert bus.partitions("t")[0]["end_offset"] == 0
        lines = re.findall("connection rejected.*", bus.busd.err())
        assert len(lines) == 2 and all("set listeners=" in line for line in lines), lines


def test_without_netlink():
    """A configured listener works without netlink.

    Only the default listener needs to know the user."""
    for listeners, admitted in (None, False), ("127.0.0.1:0", True):
        with harness.Bus(settings={"listeners": listeners}) as bus:
            armed = bus.directory / "armed"
            bus.start(env=bus.environment(fault="before:socket:1+:EACCES", when=armed))
            armed.touch()
            assert is_admitted(bus.kafka()[0], 0) == admitted
            if not admitted:
                bus.busd.wait_for_line("cannot determine the user.*netlink.*set listeners=")


def test_configured_daemon():
    """A configured socket and listener admit all local users."""
    with running_bus({"listeners": "127.0.0.1:9092,[::1]:9092", "socket.mode": "0666"}) as bus:
        assert all(is_admitted(address, ANNA) for address in [bus.socket, *bus.kafka()])


def test_system_service():
    """The system service admits its groups, and has no listener."""
    with harness.Bus(settings={"listeners": None, "socket.mode": None}) as bus:
        os.chmod(bus.directory, 0o755)
        groups, config = bus.directory / "group", bus.directory / "busd.conf"
        groups.write_text("".join(f"{name}:x:{gid}:\n" for name, gid in GROUPS.items()))
        config.write_text("")
        options = "--system", "--config", config
        bus.start(*options, preexec=harness.bind_mount(groups, "/etc/group"))
        assert bus.kafka() == []
        assert all(is_admitted(bus.socket, ANNA, gid) for gid in GROUPS.values())
        for group, error in ("shmbus", TOPIC_DENIED), ("shmbus-admin", 0):
            with connect(bus.socket, ANNA, GROUPS[group]) as client:
                assert auto_create(client, "t") == error
        assert not is_admitted(bus.socket, BERT)
        bus.busd.wait_for_line(f"connection rejected.*uid {BERT}.*usermod -aG shmbus ")
        assert bus.stop() == 0, bus.busd.tail()
        config.write_text("listeners = 127.0.0.1:0\n")
        bus.start(*options)
        assert is_admitted(bus.kafka()[0], BERT)


@pytest.mark.parametrize("kind, database", [("user", "passwd"), ("group", "group")])
def test_changed_ids(tmp_path, kind, database):
    """For a new connection, a {kind} in an access list has its current id."""
    path = tmp_path / database

    def set_id(number):
        rest = f"{number}::/:/bin/false" if kind == "user" else ""
        path.write_text(f"logger:x:{number}:{rest}\n")

    def find_readers():
        readers = []
        for number in ANNA, BERT:  # as_user() makes it the uid and the gid
            with connect(bus.socket, number) as client:
                if auto_create(client, "t") != TOPIC_DENIED:
                    readers.append(number)
        return readers

    path.write_text("")
    mount = harness.bind_mount(path, f"/etc/{database}")
    with running_bus({"socket.mode": "0666"}, preexec=mount) as bus:
        lists = "-c", "access.write=self", "-c", f"access.read={kind}:logger"
        bus.busctl("topic", "create", "t", *lists)
        assert find_readers() == []
        set_id(ANNA)
        assert find_readers() == [ANNA]
        set_id(BERT)
        assert find_readers() == [BERT]


# ---- rights over TCP ----------------------------------------------------------------------------


def create_topic(client, name, settings=(), validate_only=False):
    body = struct.pack(">i", 1) + wire.text(name) + struct.pack(">ihii", 1, 1, 0, len(settings))
    body += b"".join(wire.text(key) + wire.text(value) for key, value in settings)
    body += struct.pack(">i?", 30000, validate_only)
    return struct.unpack_from(">h", client.request(CREATE_TOPICS, 2, body).raw, 14 + len(name))[0]


def delete_topic(client, name):
    body = struct.pack(">i", 1) + wire.text(name) + struct.pack(">i", 30000)
    return struct.unpack(">h", client.request(wire.DELETE_TOPICS, 1, body).raw[-2:])[0]


def alteration(topic, name, value):
    body = struct.pack(">ib", 1, 2 if topic else 4) + wire.text(topic) + struct.pack(">i", 1)
    return body + wire.text(name) + b"\0" + wire.text(value) + b"\0"


def alter(client, topic, name, value):
    """Changes a setting of a topic, or of the broker if `topic` is empty."""
    body = alteration(topic, name, value)
    return struct.unpack_from(">h", client.request(INCREMENTAL_ALTER_CONFIGS, 0, body).raw, 12)[0]


def test_uid_grants_nothing():
    """A uid grants no rights over TCP."""
    with running_bus({**TCP, "allow.everyone.if.no.acl.found": "false"}) as bus:
        bus.busctl("topic", "create", "t")
        bus.busctl("acl", "add", "-x", "nobody", "-t", "t", "-o", "all")
        for uid in 0, harness.NOBODY:
            with connect(bus.kafka()[0], uid) as client:
                assert delete_topic(client, "t") == TOPIC_DENIED
                assert create_topic(client, "new") == TOPIC_DENIED
        bus.busctl("acl", "add", "-x", "ANONYMOUS", "-t", "t", "-o", "delete")
        with connect(bus.kafka()[0], ANNA) as client:
            assert delete_topic(client, "t") == 0


@pytest.mark.needs("ip")
def test_only_administrators_manage_brokers():
    """Only administrators manage brokers.

    busd runs as "nobody"."""
    settings = {"listeners": "127.0.0.1:9092,[::1]:9092,:9093", "allow.anonymous.remote": "true"}
    with harness.Bus(settings=settings) as bus:
        files = {"passwd": f"bert:x:{BERT}:{BERT}::/:\n", "group": "shmbus-admin:x:61012:bert\n"}
        for name, text in files.items():
            (bus.directory / name).write_text(text)
        steps = [harness.bind_mount(bus.directory / name, f"/etc/{name}") for name in files]
        steps.append(harness.drop_root)
        command = [bus.program("busd"), *bus.command()[1:]]
        os.chown(bus.directory, harness.NOBODY, harness.NOBODY)
        bus.busd = bus.spawn(
            command, "busd", env=bus.environment(), preexec=lambda: [step() for step in steps]
        )
        bus.busd.wait_for_line("ready")
        bus.busctl("config", "set", f"super.users=User:{CARL}")

        def manages(address, uid):
            with connect(address, uid) as client:
                assert create_topic(client, "t", validate_only=True) == 0
                return {0: True, CLUSTER_DENIED: False}[alter(client, "", "num.partitions", "2")]

        admins = [0, harness.NOBODY, BERT, CARL]
        for address in itertools.product(["127.0.0.1", "::1", "::ffff:127.0.0.1"], [9092, 9093]):
            assert [uid for uid in [ANNA, *admins] if manages(address, uid)] == admins, address
        assert bus.run("ip", "address", "add", "192.0.2.1/32", "dev", "lo").returncode == 0
        assert not any(manages(("192.0.2.1", 9093), uid) for uid in admins)
        with connect(bus.kafka()[0], CARL) as client:
            assert alter(client, "", "num.partitions", "3") == 0
            bus.busctl("config", "unset", "super.users")
            assert alter(client, "", "num.partitions", "4") == CLUSTER_DENIED
        assert bus.stop() == 0, bus.busd.tail()


def test_closed_socket_has_no_owner():
    """A closed socket is no administrator's.

    The kernel reports uid 0 for a closed socket, and that is busd's own user here."""
    with running_bus(TCP) as bus:
        address = bus.kafka()[0]
        with bus.paused(), connect(address, ANNA) as client:
            client.send(INCREMENTAL_ALTER_CONFIGS, 0, alteration("", "num.partitions", "2"))
        bus.busd.wait_for_line("acl add User:ANONYMOUS --cluster -o alter-configs")


def test_kafka_default():
    """If so configured, TCP clients may do what Kafka allows."""
    settings = {**TCP, "allow.everyone.if.no.acl.found": "true"}
    with running_bus(settings) as bus, connect(bus.kafka()[0], ANNA) as client:
        assert create_topic(client, "t") == 0
        assert alter(client, "t", "retention.ms", "1000") == 0
        assert alter(client, "", "num.partitions", "2") == 0
        assert delete_topic(client, "t") == 0
        bus.busctl("topic", "create", "guarded")
        bus.busctl("acl", "add", "-x", "anna", "-t", "guarded", "-o", "read")
        assert delete_topic(client, "guarded") == TOPIC_DENIED
        bus.busctl("acl", "add", "-x", "anna", "-C", "-o", "alter")
        assert alter(client, "", "num.partitions", "3") == CLUSTER_DENIED


def test_access_settings_bind_tcp_clients():
    """The access settings bind TCP clients."""
    with running_bus(TCP) as bus, wire.Client(bus.kafka()[0]) as root:
        bus.busctl("topic", "create", "open")
        bus.busctl("topic", "create", "closed", "-c", "access.read=self,user:root,group:root")
        bus.busctl("produce", "closed", stdin="secret\n")
        assert b"secret" not in root.fetch("closed", 0).raw
        assert delete_topic(root, "closed") == TOPIC_DENIED
        assert alter(root, "closed", "retention.ms", "1") == TOPIC_DENIED
        assert alter(root, "open", "access.direct", "*") == CLUSTER_DENIED
        assert alter(root, "", "topic.access.direct", "*") == CLUSTER_DENIED
        assert alter(root, "", "super.users", "User:ANONYMOUS") == CLUSTER_DENIED
        for name in "access.direct", "access.write", "access.read":
            for validate_only in True, False:
                assert create_topic(root, "new", [(name, "*")], validate_only) == CLUSTER_DENIED
        assert create_topic(root, "new", [("retention.ms", "1000")]) == 0


# ---- shared resources ---------------------------------------------------------------------------


def hoard(stack, address, uid):
    """Opens connections until one is rejected, and returns their number. Over TCP, each has its own
    source address."""
    for n in itertools.count():
        options = {"source": (f"127.0.1.{n + 1}", 0)} if isinstance(address, tuple) else {}
        if not is_served(stack.enter_context(connect(address, uid, **options))):
            return n


def connections_are_shared(settings, preexec=None):
    with running_bus({**TCP, **settings}, preexec=preexec) as bus, contextlib.ExitStack() as stack:
        tcp = bus.kafka()[0]
        assert hoard(stack, tcp, ANNA) == 30
        assert hoard(stack, bus.socket, ANNA) == 0
        bus.busd.wait_for_line(f"connection rejected.*uid {ANNA}.*max.connections")
        assert f"max.connections (uid {ANNA}: 30 of 30 " in exhausted_limits(bus)
        assert is_served(stack.enter_context(connect(tcp, BERT)))
        assert is_served(stack.enter_context(connect(bus.socket, BERT)))
        for uid in range(CARL, CARL + 8):
            hoard(stack, bus.socket, uid)
        assert not is_admitted(bus.socket, harness.NOBODY)
        assert all(is_served(stack.enter_context(wire.Client(bus.socket))) for _ in range(5))
        bus.busctl("status")


def limit_open_files():
    resource.setrlimit(resource.RLIMIT_NOFILE, (120, 120))


def test_connections_are_shared():
    """Users share the connections."""
    connections_are_shared({"max.connections": 40})


def test_open_files_are_shared():
    """Users share the open files."""
    connections_are_shared({}, limit_open_files)


def test_unauthenticated_connections_yield():
    """Unauthenticated connections yield to local ones."""
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "max.connections": 16}
    with running_bus(settings) as bus, contextlib.ExitStack() as stack:
        for _ in range(16):
            assert is_served(stack.enter_context(connect(bus.kafka()[0], ANNA)))
        assert hoard(stack, bus.socket, ANNA) == 12
        assert is_admitted(bus.socket, BERT)


def blob(size):
    return struct.pack(">i", size) + bytes(size)


def join(client, group, size=0):
    """Returns the JoinGroup response, positioned after the error code, and that code."""
    body = wire.text(group) + struct.pack(">ii", 1800000, 1800000) + wire.text("") + wire.text("x")
    body += struct.pack(">i", 1) + wire.text("x") + blob(size)
    response = client.request(JOIN_GROUP, 1, body)
    return response, response.number("h")


def with_metadata(client, name, size):
    return join(client, name, size)[1]


def with_long_name(client, name, size):
    return join(client, name + "x" * min(size, 1000))[1]


def with_assignment(client, name, size):
    response, error = join(client, name)
    if error:
        return error
    generation, _, member = response.number("i"), response.text(), wire.text(response.text())
    body = wire.text(name) + struct.pack(">i", generation) + member + struct.pack(">i", 1)
    return client.request(SYNC_GROUP, 0, body + member + blob(size)).number("h")


def with_commit(client, name, size):
    body = wire.text(name) + struct.pack(">i", -1) + wire.text("") + struct.pack(">qi", -1, 1)
    body += wire.text("t") + struct.pack(">iiq", 1, 0, 0) + wire.text("x" * size)
    return struct.unpack(">h", client.request(OFFSET_COMMIT, 2, body).raw[-2:])[0]


MEMORY = {"groups.max.bytes": 1 << 17}
OFFSETS = {"metadata.map.bytes": 1 << 20, "offset.metadata.max.bytes": 30000}
# For each resource: the settings that limit it, the request that takes some, and the final error.
RESOURCES = {
    "memory for member metadata": (MEMORY, with_metadata, GROUP_MAX_SIZE_REACHED),
    "memory for group names": (MEMORY, with_long_name, GROUP_MAX_SIZE_REACHED),
    "memory for assignments": (MEMORY, with_assignment, GROUP_MAX_SIZE_REACHED),
    "number of groups": ({"groups.max": 16}, with_metadata, GROUP_MAX_SIZE_REACHED),
    "space for offsets": (OFFSETS, with_commit, INVALID_COMMIT_OFFSET_SIZE),
}


@pytest.mark.parametrize("what", RESOURCES)
def test_space_is_shared(what):
    """Users share the {what}.

    One user takes as much as possible, on both listeners. Another user still gets some."""
    settings, take, rejected = RESOURCES[what]
    with running_bus({**TCP, **settings}) as bus:
        bus.busctl("topic", "create", "t", "-c", "flush.on.ack=false")
        names = (f"g{i}" for i in itertools.count())
        for address in bus.socket, bus.kafka()[0]:
            with connect(address, ANNA) as client:
                for size in 30000, 1000, 0:
                    while (error := take(client, next(names), size)) == 0:
                        pass
                assert error == rejected, error
        assert f"{next(iter(settings))} (uid {ANNA}: " in exhausted_limits(bus)
        for address in bus.socket, bus.kafka()[0]:
            with connect(address, BERT) as client:
                assert take(client, next(names), 1000) == 0


def test_partitions_are_shared():
    """Users share the partitions."""

    def take(address, uid):
        with connect(address, uid) as client:
            count = 0
            while (error := auto_create(client, next(names))) == 0:
                count += 1
        assert error == POLICY_VIOLATION, error
        return count

    names = (f"t{i}" for i in itertools.count())
    with running_bus({**TCP, "partitions.max": 40}) as bus:
        with connect(bus.socket, ANNA) as client:
            assert auto_create(client, "t") == TOPIC_DENIED
        for user in ANNA, BERT, "ANONYMOUS":
            bus.busctl("acl", "add", "-x", user, "-t", "*", "-o", "create,describe")
        assert (take(bus.socket, ANNA), take(bus.kafka()[0], ANNA)) == (27, 0)
        bus.busd.wait_for_line(f"uid {ANNA} may add only 0 more partitions.*partitions.max")
        assert f"partitions.max (uid {ANNA}: 27 of 27 " in exhausted_limits(bus)
        with connect(bus.socket, ANNA) as client:
            assert create_topic(client, "explicit") == POLICY_VIOLATION
        bus.busctl("topic", "delete", "t0", "--yes")
        assert take(bus.socket, ANNA) == 1
        assert take(bus.socket, BERT) == 6
        for expected in 2, 1, 0:
            bus.kill()
            bus.start()
            assert take(bus.kafka()[0], ANNA) == expected
        assert "partitions.max (36 of 40 " in exhausted_limits(bus)
        bus.busctl("topic", "create", "reserved", "-p", 4)


# ---- descriptors in flight ----------------------------------------------------------------------

SERVICE, OPEN_FILES = 61020, 400  # the kernel counts by user, so no other test may use this one
ATTACH_FRAME = wire.Client.frame(ATTACH_BROKER, 0, b"\0\0")


def start_unprivileged(bus):
    def become_service():
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
        os.setgid(SERVICE)
        os.setuid(SERVICE)

    command = [bus.program("busd"), *bus.command()[1:]]
    os.chown(bus.directory, SERVICE, SERVICE)
    bus.busd = bus.spawn(command, "busd", env=bus.environment(), preexec=become_service)
    bus.busd.wait_for_line("ready")


def leave_unread(stack, bus, uids, end):
    """Requests descriptors on new connections, and returns when busd has ended them all."""
    sockets = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in uids]
    for uid, one in zip(uids, sockets):
        with harness.as_user(uid):
            one.connect(str(bus.socket))
        one.sendall(ATTACH_FRAME * 50)
        end(one)
    for one in sockets:
        poll = select.poll()
        poll.register(one, select.POLLHUP)
        assert poll.poll(harness.TIMEOUT_S * 1000)


def expect_descriptor(bus, uid):
    with socket.socket(socket.AF_UNIX) as one:
        one.settimeout(harness.TIMEOUT_S)
        with harness.as_user(uid):
            one.connect(str(bus.socket))
        one.sendall(ATTACH_FRAME)
        os.close(socket.recv_fds(one, 4096, 1)[1].pop())


def half_close(one):
    one.shutdown(socket.SHUT_WR)


ENDINGS = {
    "half-closed": half_close,
    "rejected": lambda one: one.sendall(b"\xff" * 4),
    "timed-out": lambda one: one.sendall(b"\0"),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_descriptors_stay_charged(ending):
    """Descriptors on {ending} connections stay charged."""
    settings = {"response.send.timeout.ms": 100, "request.arrival.timeout.ms": 100}
    with harness.Bus(settings=settings) as bus:
        start_unprivileged(bus)
        with contextlib.ExitStack() as stack:
            leave_unread(stack, bus, [CARL + n // 2 for n in range(12)], ENDINGS[ending])
            for uid in 0, BERT:
                expect_descriptor(bus, uid)
            assert "client.max.fds" in exhausted_limits(bus)
        harness.until(lambda: not exhausted_limits(bus), "the release of the descriptors")
        expect_descriptor(bus, CARL)
        assert bus.stop() == 0, bus.busd.tail()


def test_descriptors_outlast_restarts():
    """Descriptors from before a restart are counted."""
    settings = {"response.send.timeout.ms": 100}
    with harness.Bus(settings=settings) as bus, contextlib.ExitStack() as stack:
        start_unprivileged(bus)
        for _ in range(4):
            leave_unread(stack, bus, [ANNA] * 3, half_close)
            bus.kill()
            start_unprivileged(bus)
        for uid in 0, BERT:
            expect_descriptor(bus, uid)
        bus.busd.wait_for_line("file descriptors .* before this start are still in flight")
        assert "client.max.fds" in exhausted_limits(bus)
