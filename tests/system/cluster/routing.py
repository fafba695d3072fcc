#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Clients reach other brokers through their local one: routing, tunnels and advertised addresses.

Each broker has its own network namespace. The first three have the default listeners. The fourth,
`edge`, joins after the topics were created, so it holds no partition. It has further listeners, and
its own user database."""

import os
import pathlib
import re
import socket
import struct

import certificates
import cluster
import harness
import kafka_wire as wire
import pytest
import scram

DEFAULT = ("127.0.0.1", 9092)
SASL, TLS = ("127.0.0.1", 9193), ("127.0.0.1", 9293)
SASL_HANDSHAKE, SASL_AUTHENTICATE, ALTER_CONFIGS, ATTACH_PARTITION, ROUTE = 17, 36, 44, 1000, 1006
LIST_OFFSETS = 2
BROKER_NOT_AVAILABLE = 8
PASSWORD = "correct horse"

# Only `edge` knows these ids. To it, uid 1 is not the user "daemon" that the other brokers know.
ANNA, EDGE_DAEMON, STAFF, ADMINS, MONITORS = 21001, 21002, 21010, 21011, 29000
USERS = {"root": 0, "mallory": 1, "anna": ANNA, "daemon": EDGE_DAEMON}
GROUPS = {"root": 0, "pilots": STAFF, "shmbus-admin": ADMINS, "shmbus-monitor": MONITORS}

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not harness.has_mount_namespaces(),
    reason="namespaces and other users require root",
)


def add_edge(brokers, authority):
    passwd, group = authority.directory / "passwd", authority.directory / "group"
    passwd.write_text("".join(f"{n}:x:{i}:{i}::/:/bin/false\n" for n, i in USERS.items()))
    group.write_text("".join(f"{n}:x:{i}:\n" for n, i in GROUPS.items()))
    mounts = harness.bind_mount(passwd, "/etc/passwd"), harness.bind_mount(group, "/etc/group")
    listeners = "127.0.0.1:9092,SASL_PLAINTEXT://127.0.0.1:9193,SSL://127.0.0.1:9293"
    settings = authority.settings(listeners=listeners, **{"ssl.client.auth": "required"})
    edge = brokers.add(settings, preexec=lambda: [mount() for mount in mounts])
    edge.directory.chmod(0o755)


@pytest.fixture(scope="module")
def authority():
    with certificates.temporary_directory() as directory:
        yield certificates.Authority(directory)


@pytest.fixture(scope="module")
def brokers(authority):
    settings = {"listeners": None, "cluster.auto.rebalance": "false"}
    with cluster.Cluster(3, hosts=True, settings=settings) as shared:
        a = shared.node(1)
        a.busctl("topic", "create", "spread", "kcat", "-p", 3, "-r", 3)
        a.busctl("topic", "create", "keyed", "-p", 3, "-r", 3, "-c", "cleanup.policy=compact")
        a.busctl("group", "reset", "--execute", "first", "spread", "--to", "beginning")
        add_edge(shared, authority)
        yield shared


@pytest.fixture
def a(brokers):
    return brokers.node(1)


@pytest.fixture
def b(brokers):
    return brokers.node(2)


@pytest.fixture
def edge(brokers):
    return brokers.node(4)


def route(client, node):
    """Sends Route and returns the error code."""
    response = client.request(ROUTE, 0, b"\0" + struct.pack(">i", node) + b"\0")
    response.number("b")  # tagged fields of the header
    return response.number("h")


def routed(origin, target):
    """Returns a connection to the socket of `origin` that `target` serves."""
    client = wire.Client(origin.socket)
    assert route(client, target.node) == 0
    return client


def connect(broker, address):
    with broker.on_host():
        return wire.Client(address)


def addresses(client):
    return {node: (host, port) for node, host, port in client.brokers()}


def alter_brokers(client, name, value):
    """Changes a setting of all brokers, and returns the error code."""
    change = struct.pack(">i", 1) + wire.text(name) + b"\0" + wire.text(str(value))
    response = client.request(ALTER_CONFIGS, 0, b"\0\0\0\1\4" + wire.text("") + change + b"\0")
    assert [response.number(fmt) for fmt in "ii"] == [0, 1], response.raw
    return response.number("h")


def configure(broker, name, value):
    with wire.Client(broker.socket) as client:
        assert alter_brokers(client, name, value) == 0


def end_offsets(broker, topic):
    return [row["end_offset"] for row in broker.json("topic", "offsets", topic)]


def local_topic(broker, name, *settings):
    """Creates a topic whose only replica is on `broker`, with one record."""
    options = [word for setting in settings for word in ("-c", setting)]
    broker.busctl("topic", "create", name, "-r", 1, *options)
    broker.busctl("produce", name, stdin="secret\n")


# ---- libbus -------------------------------------------------------------------------------------


def test_busctl_on_topics(edge):
    """busctl works on topics that are led elsewhere."""
    assert not list(edge.data.glob("topics/*"))
    assert {p["leader"] for p in edge.partitions("spread")} == {1, 2, 3}
    for partition in range(3):
        edge.busctl("produce", "spread", "-p", partition, stdin="x\n" * (partition + 2))
        edge.busctl("produce", "keyed", "-k", ":", "-p", partition, stdin="k:old\nk:new\n")
    assert end_offsets(edge, "spread") == [2, 3, 4]
    assert [p["end_offset"] for p in edge.partitions("spread")] == [2, 3, 4]
    edge.busctl("topic", "delete-records", "--yes", "spread", "--before", "offset", 1)
    assert edge.busctl("consume", "-e", "spread").stdout == "x\n" * 6
    edge.busctl("topic", "compact", "keyed")
    rows = edge.json("topic", "compact", "--status", "keyed")
    assert len(rows) == 3 and all(row["ended"] > 0 for row in rows), rows
    (frame,) = edge.json("top", "-b", "-n", 1)
    (row,) = [topic for topic in frame["topics"] if topic["topic"] == "spread"]
    assert row["bytes"] > 0, row


def test_busctl_on_groups(edge):
    """busctl works on the groups of all coordinators."""
    groups = [f"group-{i}" for i in range(8)]
    with wire.Client(edge.socket) as client:
        assert len({client.coordinator(group)[0] for group in groups}) > 1
    for group in groups:
        edge.busctl("group", "reset", "--execute", group, "spread", "--to", "beginning")
    lag = sum(p["end_offset"] - p["start_offset"] for p in edge.partitions("spread"))
    rows = [row for row in edge.json("group", "list") if row["group"] in groups]
    assert [(row["group"], row["lag"]) for row in rows] == [(group, lag) for group in groups], rows
    edge.busctl("group", "describe", *groups)
    edge.busctl("group", "delete-offsets", groups[0], "spread")
    edge.busctl("group", "delete", *groups[1:])
    assert not {row["group"] for row in edge.json("group", "list")} & set(groups[1:])


def test_route_errors(a, edge):
    """Route needs a live broker, which passes no descriptors."""
    with wire.Client(edge.socket) as client:
        assert route(client, 99) == BROKER_NOT_AVAILABLE
        assert route(client, edge.node) == 0 and ATTACH_PARTITION in client.api_versions()
        assert route(client, a.node) == 0
        assert not {ATTACH_PARTITION, ROUTE} & set(client.api_versions())
        client.send(ROUTE, 0, b"\0" + struct.pack(">i", 2) + b"\0")
        assert client.closed()


def test_new_topic_is_known(brokers, edge):
    """The serving broker knows a new topic.

    The request reaches the serving broker before that has applied the creation."""
    target = brokers.others(edge, brokers.controller())[0]
    with routed(edge, target) as client:
        client.api_versions()
        with target.paused():
            edge.busctl("topic", "create", "fresh", "-r", 1)
            client.send(wire.METADATA, 4, b"\0\0\0\1" + wire.text("fresh") + b"\0")
        assert b"\0\0" + wire.text("fresh") in client.receive().raw


def test_topic_list_without_leader(brokers, edge):
    """Topic list has a topic whose leader hangs, without its figures."""
    edge.busctl("topic", "create", "unanswered", "-r", 1)
    leader = brokers.leader("unanswered")
    with leader.paused():
        rows = brokers.others(leader)[0].json("topic", "list")
    assert [row["records"] for row in rows if row["topic"] == "unanswered"] == [None], rows
    brokers.wait_healthy()


def test_rights_by_name(a, edge):
    """Rights follow names, not ids."""

    def may_read(topic, uid, *groups):
        with harness.as_user(uid, *groups):
            client = routed(edge, a)
        with client:
            return b"secret" in client.fetch(topic, 0).raw

    local_topic(a, "named", "access.read=user:anna,user:daemon,group:pilots")
    local_topic(a, "private", "access.read=self")
    assert may_read("named", ANNA) and may_read("named", EDGE_DAEMON)
    assert not may_read("named", 1), "the serving broker has looked at a uid"
    assert may_read("named", 4711, STAFF) and not may_read("named", 4711)
    assert may_read("named", 4711, *range(STAFF - 2000, STAFF + 2000))
    assert may_read("private", 0) and not may_read("private", ANNA, STAFF)
    local_topic(a, "guarded")
    edge.busctl("acl", "add", "-x", "anna", "-t", "guarded", "-o", "read")
    assert may_read("guarded", ANNA) and not may_read("guarded", EDGE_DAEMON)
    assert may_read("guarded", EDGE_DAEMON, ADMINS)


def test_monitor_of_another_broker(a, edge):
    """A monitor is one on every broker, however many groups it has."""

    def sees_offsets(*groups):
        with harness.as_user(ANNA, *groups):
            client = routed(edge, a)
        with client:
            assert b"secret" not in client.fetch("watched", 0).raw
            body = struct.pack(">ii", -1, 1) + wire.text("watched") + struct.pack(">iiq", 1, 0, -1)
            return client.request(LIST_OFFSETS, 1, body).raw.endswith(struct.pack(">q", 1))

    local_topic(a, "watched", "access.read=self")
    assert not sees_offsets()
    assert sees_offsets(MONITORS) and sees_offsets(MONITORS, *range(22000, 24000))


# ---- the tunnel ---------------------------------------------------------------------------------


def test_pipelining_and_closing(a, edge):
    """Requests are pipelined and outlive their client.

    Each burst is several times the window of a tunnel."""
    local_topic(a, "burst")
    records = wire.batch([bytes(20000)])
    with routed(edge, a) as client:
        for i in range(200):
            client.send(wire.PRODUCE, 3, wire.produce("burst", records), i)
        client.socket.shutdown(socket.SHUT_WR)
        assert [client.receive().correlation for _ in range(200)] == list(range(200))
        assert client.closed()
    with routed(edge, a) as client:
        for _ in range(200):
            client.send(wire.PRODUCE, 3, wire.produce("burst", records, acks=0))
    harness.until(lambda: end_offsets(edge, "burst") == [401], "the records sent with acks=0")
    with routed(edge, a) as client:
        client.send(wire.FETCH, 4, wire.fetch("burst", 401, 600000))
    connections = lambda: a.json("status")[0]["connections"]  # noqa: E731
    harness.until(lambda: connections() == 1, "the end of the abandoned Fetch")


def bytes_received(broker):
    devices = pathlib.Path(f"/proc/{broker.busd.pid}/net/dev").read_text()
    return int(re.search(r"eth0: *(\d+)", devices).group(1))


def test_client_does_not_read(a, edge):
    """A client that does not read delays no other."""
    local_topic(a, "large")
    a.busctl("produce", "large", stdin=("x" * 9999 + "\n") * 50)
    before = bytes_received(edge)
    with routed(edge, a) as stalled, routed(edge, a) as other:
        for _ in range(200):  # 100 MB of responses
            stalled.send(wire.FETCH, 4, wire.fetch("large", 0, 0))
        harness.until(lambda: bytes_received(edge) - before > 1 << 20, "a full window")
        for _ in range(4):
            assert len(other.fetch("large", 0).raw) > 500000
        other.close()
        assert bytes_received(edge) - before < 10 << 20
        configure(a, "response.send.timeout.ms", 1000)
        edge.busd.wait_for_line("stopped reading responses")
        configure(a, "response.send.timeout.ms", 60000)
        assert stalled.read_to_end() < 10 << 20


# ---- Kafka clients ------------------------------------------------------------------------------


@pytest.mark.needs("kcat")
def test_kcat_on_each_host(brokers):
    """kcat needs no configuration."""
    for broker in brokers:
        kcat = ["kcat", "-b", "127.0.0.1:9092", "-t", "kcat"]
        for partition in range(3):
            done = broker.run(*kcat, "-P", "-p", partition, stdin=f"{broker.node}\n")
            assert done.returncode == 0, done
        done = broker.run(*kcat, "-C", "-e", "-X", "fetch.wait.max.ms=10")
        expected = sorted([str(node + 1) for node in range(broker.node)] * 3)
        assert sorted(done.stdout.split()) == expected, done


@pytest.mark.step
def test_ports_of_the_origin(brokers, a, b):
    """Every broker advertises the origin's ports."""
    with connect(b, DEFAULT) as client:
        known = addresses(client)
    assert known == {n: ("127.0.0.1", 9092 if n == b.node else 19092 + n) for n in (1, 2, 3, 4)}
    with connect(b, known[a.node]) as client:
        assert addresses(client) == known
        assert {node: (host, port) for node, host, port in client.described_brokers()} == known
        for i in range(4):
            node, host, port = client.coordinator(f"group-{i}")
            assert known[node] == (host, port)
        assert ROUTE not in client.api_versions()
    with b.on_host(), harness.as_user(harness.NOBODY):
        other_user = wire.Client(known[a.node])
    with other_user:
        assert other_user.closed()
    b.busd.wait_for_line("admits only busd's own user")


@pytest.mark.step
def test_ports_after_restart(brokers, a, b):
    """The origin's ports are open after a restart.

    The client does not ask the local broker for metadata first."""
    b.stop()
    b.start()
    brokers.wait_healthy()
    with connect(b, ("127.0.0.1", 19092 + a.node)) as client:
        assert addresses(client)[b.node] == DEFAULT


def log_in(client, password):
    def authenticate(token):
        response = client.request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
        return response.number("h"), response.text(), response.bytes("i")

    assert client.request(SASL_HANDSHAKE, 1, wire.text("SCRAM-SHA-256")).number("h") == 0
    login = scram.Login("bert", password)
    return authenticate(login.last(authenticate(login.first())[2]))[0] == 0


@pytest.mark.step
def test_sasl_stays_required(a, edge):
    """A tunnel from a SASL listener requires a login."""
    edge.busctl("user", "add", "bert", stdin=f"{PASSWORD}\n")
    local_topic(a, "berts", "access.read=user:bert")
    edge.busctl("acl", "add", "-x", "*", "-t", "berts", "-o", "read")
    with connect(edge, SASL) as client:
        assert log_in(client, PASSWORD)
        address = addresses(client)[a.node]
    with connect(edge, address) as client:
        client.send(wire.FETCH, 4, wire.fetch("berts", 0, 0))
        assert client.closed()
    with connect(edge, address) as client:
        assert not log_in(client, "a guess") and client.closed()
    with connect(edge, address) as client:
        assert log_in(client, PASSWORD) and b"secret" in client.fetch("berts", 0).raw
    with connect(edge, DEFAULT) as first, connect(edge, addresses(first)[a.node]) as client:
        assert b"secret" not in client.fetch("berts", 0).raw


def test_tls_stays_required(a, edge, authority):
    """A tunnel from a TLS listener requires TLS."""
    local_topic(a, "annas")
    edge.busctl("acl", "add", "-x", "User:CN=anna,O=there", "-t", "annas", "-o", "read,write")
    with edge.on_host():
        with authority.client(TLS, "anna") as client:
            address = addresses(client)[a.node]
        with authority.client(address, "anna") as client:
            value = os.urandom(300000)
            client.produce("annas", wire.batch([value]))
            assert value in client.fetch("annas", 1).raw
        for open_client in wire.Client, authority.client:
            try:
                with open_client(address) as client:
                    client.api_versions()
            except (OSError, struct.error):
                continue
            raise AssertionError("a client without a certificate was served")
        with wire.Client(DEFAULT) as first, wire.Client(addresses(first)[a.node]) as client:
            assert b"secret" not in client.fetch("annas", 0).raw


@pytest.mark.step
def test_tunnels_keep_the_default_rights(a, edge, authority):
    """A tunnel adds no rights."""
    local_topic(a, "no-acl")
    with edge.on_host():
        with authority.client(TLS, "anna") as first:
            with authority.client(addresses(first)[a.node], "anna") as client:
                assert b"secret" not in client.fetch("no-acl", 0).raw
        with wire.Client(SASL) as first:
            assert log_in(first, PASSWORD)
            with wire.Client(addresses(first)[a.node]) as client:
                assert log_in(client, PASSWORD) and b"secret" not in client.fetch("no-acl", 0).raw
        with wire.Client(DEFAULT) as first:
            address = addresses(first)[a.node]
        configure(edge, "super.users", "User:daemon")
        for uid, error in (0, 0), (EDGE_DAEMON, 0), (USERS["mallory"], 31):
            with harness.as_user(uid):
                client = wire.Client(address)
            with client:
                assert b"secret" in client.fetch("no-acl", 0).raw
                assert alter_brokers(client, "num.partitions", 1) == error, uid
        configure(edge, "super.users", "")


# ---- failures ------------------------------------------------------------------------------------


def test_broker_dies(brokers, edge):
    """A broker dies during a request."""
    victim = brokers.leader("spread", 0)
    local_topic(victim, "lost")
    before = end_offsets(edge, "spread")
    with routed(edge, victim) as client:
        client.api_versions()
        client.send(wire.FETCH, 4, wire.fetch("lost", 1, 600000))
        victim.kill()
        assert client.closed()
    brokers.leader("spread", 0, other_than=victim)
    assert end_offsets(edge, "spread") == before
    with wire.Client(edge.socket) as client:
        brokers.until(lambda: victim.node not in addresses(client), "the broker to be fenced")
        assert route(client, victim.node) == BROKER_NOT_AVAILABLE
    done = edge.busctl("--json", "topic", "offsets", "lost", "spread", check=False)
    assert done.returncode == 1 and "no leader" in done.stderr, done
    assert done.stdout.count('"spread"') == 3, done
    edge.busctl("group", "list")
    victim.start()
    brokers.wait_healthy()
    assert end_offsets(edge, "lost") == [1]


def test_broker_is_fenced(brokers, edge):
    """A tunnel closes when its broker is fenced.

    The origin still reaches the broker, so only the fencing can end the request."""
    victim = brokers.leader("spread", 0)
    before = end_offsets(edge, "spread")
    local_topic(victim, "quiet")
    with routed(edge, victim) as client:
        client.api_versions()
        client.send(wire.FETCH, 4, wire.fetch("quiet", 1, 600000))
        configure(edge, "broker.session.timeout.ms", 2000)
        for other in brokers.others(victim, edge):
            brokers.cut(victim, other)
            brokers.cut(other, victim)
        assert client.closed()
    harness.until(lambda: edge.partitions("spread")[0]["leader"] != victim.node, "a new leader")
    assert end_offsets(edge, "spread") == before


# ---- other clusters ------------------------------------------------------------------------------


def test_default_listeners_on_one_host():
    """Brokers on one host share the default listeners."""
    host = cluster.Network()
    with host.entered(), cluster.Cluster(2, settings={"listeners": None}) as brokers:
        for broker in brokers:
            assert broker.kafka()[0] == ("127.0.0.1", 9091 + broker.node), broker.kafka()
            with wire.Client(broker.kafka()[0]) as client:
                expected = {1: ("127.0.0.1", 9092), 2: ("127.0.0.1", 9093)}
                harness.until(lambda: addresses(client) == expected, "both listeners")
    host.close()


def test_mixed_listeners():
    """Loopback and wildcard listeners are mixed.

    A client on localhost of a wildcard listener is not sent to another host's loopback."""
    public = {"allow.anonymous.remote": "true"}
    with cluster.Cluster(0, hosts=True, settings=public) as brokers:
        a = brokers.add({"listeners": "0.0.0.0:9092"})
        b = brokers.add({"listeners": "127.0.0.1:9092,0.0.0.0:9093"})
        with connect(a, DEFAULT) as client:
            assert addresses(client) == {1: (a.address, 9092), 2: (b.address, 9093)}
