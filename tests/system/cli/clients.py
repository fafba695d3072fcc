# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl client list` on a single broker. cluster/health.py has the cases for a cluster."""

import json
import os
import pwd

import harness
import kafka_wire
import pytest
from group_member import Member, poll_until

SETTINGS = {"listeners": "127.0.0.1:0", "socket.mode": "0666"}
USER = pwd.getpwuid(os.geteuid()).pw_name
TOPIC_FIELDS = ("topic", "access", "path", "partitions", "lag")


def clients(bus, nobody=False):
    command = bus.program("busctl"), "--socket", bus.socket, "client", "list", "-J"
    env = harness.without_leak_check(bus.environment())
    done = bus.run(*command, env=env, preexec=harness.drop_root if nobody else None)
    assert done.returncode == 0, done
    return [json.loads(line) for line in done.stdout.splitlines()]


def expect(bus, identity, *topics, nobody=False):
    """Waits until one client has these fields, and exactly these topics. Returns the client."""

    def find():
        found = [c for c in clients(bus, nobody) if identity.items() <= c.items()]
        uses = [[tuple(t[key] for key in TOPIC_FIELDS) for t in c["topics"]] for c in found]
        return found[0] if uses == [[*topics]] else None

    return harness.until(find, f"{identity} {topics}", detail=lambda: str(clients(bus, nobody)))


def produce(bus, topic, count, partition=0):
    bus.busctl("produce", topic, "-p", partition, stdin="x\n" * count)


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared


@pytest.mark.step
def test_direct_reader(bus):
    """The list shows the lag of a direct reader, also after a restart."""
    bus.busctl("topic", "create", "t", "-p", 2)
    produce(bus, "t", 5)
    reader = Member(bus, "client.id=reader")
    reader.do("assign t 0 0")
    identity = {"pid": reader.process.popen.pid, "user": USER, "client_id": "reader"}
    client = expect(bus, identity, ("t", "read", "direct", 1, 5))
    assert (client["command"], client["group"], client["address"]) == ("member", None, None), client
    poll_until(lambda: len(reader.read) == 5, reader)
    expect(bus, identity, ("t", "read", "direct", 1, 0))
    produce(bus, "t", 3)  # the application no longer polls
    expect(bus, identity, ("t", "read", "direct", 1, 3))
    rows = [line.split() for line in bus.busctl("client", "list").stdout.splitlines()]
    row = ["1", USER, str(identity["pid"]), "member", "-", "reader", "-", "t", "read", "direct"]
    assert row + ["1", "3", "0", "0", "-"] in rows, rows

    bus.kill()
    bus.start()
    expect(bus, {"client_id": "reader"}, ("t", "read", "direct", 1, 3))
    reader.process.kill()
    harness.until(lambda: len(clients(bus)) == 1, "only busctl to be left")


@pytest.mark.step
def test_writers_and_groups(bus):
    """The list shows writers on both paths, and a group member."""
    bus.busctl("topic", "create", "direct")
    bus.busctl("topic", "create", "checked", "-c", "flush.messages=1")
    described = bus.busctl("topic", "describe", "direct").stdout
    assert "writers that you may see, since busd started: none" in described.lower(), described
    pause = "worker.pause_us=50000"
    workers = [bus.worker("produce", topic, 1, 0, pause) for topic in ("direct", "checked")]
    member = bus.worker("group", "t", 0, 0, "group.id=billing", "auto.offset.reset=earliest")
    client = expect(bus, {"pid": workers[0].popen.pid}, ("direct", "write", "direct", 1, None))
    assert client["client_id"] == "worker", client  # the default is the name of the program
    expect(bus, {"pid": workers[1].popen.pid}, ("checked", "write", "busd", 1, None))
    for worker in workers:
        worker.kill()
    identity = {"pid": member.popen.pid, "group": "billing", "connections": 2}
    expect(bus, identity, ("t", "read", "direct", 2, 0))
    member.kill()


def test_table_has_no_lag(bus):
    """A table reads on demand, so its unread records are no lag."""
    bus.busctl("table", "create", "modes")
    bus.busctl("table", "put", "modes", "arm", "idle")
    command = bus.program("busctl"), "--socket", bus.socket, "table", "watch", "modes"
    watcher = bus.spawn(command, "watch")
    watcher.wait_for_line("idle")

    expect(bus, {"pid": watcher.pid}, ("modes", "read", "direct", 1, None))
    watcher.kill()


def test_kafka_client(bus):
    """The list shows a Kafka client."""
    bus.busctl("topic", "create", "k")
    with kafka_wire.Client(bus.kafka()[0]) as client:
        client.produce("k", kafka_wire.batch([b"x"] * 10))
        client.fetch("k", 4)
        client.fetch("missing", 0)
        identity = {"address": client.name(), "user": "ANONYMOUS", "client_id": "test", "pid": None}
        expect(bus, identity, ("k", "read", "busd", 1, 6), ("k", "write", "busd", 1, None))
        client.fetch("k", -(1 << 63))
        bus.busctl("topic", "create", "l")
        client.fetch("l", (1 << 63) - 1)
        expect(
            bus,
            identity,
            ("k", "read", "busd", 1, None),
            ("k", "write", "busd", 1, None),
            ("l", "read", "busd", 1, 0),
        )
        bus.busctl("topic", "delete", "k", "l", "--yes")
        expect(bus, identity)
        client.api_versions(name="\x1b[2Jevil")
        text = bus.busctl("client", "list").stdout
        assert "evil" in text and "\x1b" not in text, text


@pytest.mark.root
def test_acls(bus):
    """The list follows the ACLs."""
    bus.busctl("topic", "create", "secret")
    bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "secret", "-o", "describe")
    member = bus.worker("group", "secret", 0, 0, "group.id=payroll")
    identity = {"pid": member.popen.pid}
    expect(bus, {**identity, "group": "payroll"}, ("secret", "read", "direct", 1, 0))
    assert [client["user"] for client in clients(bus, nobody=True)] == ["nobody"]
    bus.busctl("acl", "add", "-x", "nobody", "-C", "-o", "describe")
    expect(bus, {**identity, "group": None}, nobody=True)
