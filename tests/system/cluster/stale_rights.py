# SPDX-License-Identifier: Apache-2.0
"""Tests a broker that misses a change of rights: it is cut off from the controller, but still
reaches the other broker."""

import contextlib
import struct

import cluster
import harness
import kafka_wire as wire
import pytest
import web
from group_member import Member, mirror, poll_until_error, send

SETTINGS = {
    **web.LISTENER,
    "broker.session.timeout.ms": 3000,
    "cluster.auto.rebalance": "false",
    "request.timeout.ms": 120000,
    "socket.mode": "0666",
}
ALTER_PARTITION_REASSIGNMENTS, ROUTE, CLUSTER_AUTHORIZATION_FAILED = 45, 1006, 31
ANNA = ("anna", "a long password")

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(0, hosts=True, settings=SETTINGS) as shared:
        shared.add()
        for _ in range(2):
            shared.add({"node.roles": "replica"})
        yield shared


@contextlib.contextmanager
def cut_off(brokers):
    controller, _, stale = brokers
    brokers.cut(stale, controller)
    brokers.cut(controller, stale)
    try:
        yield
    finally:
        brokers.heal()


def connect_as_nobody(broker):
    broker.directory.chmod(0o755)
    with harness.as_user(harness.NOBODY):
        return wire.Client(broker.socket)


def as_nobody(broker, *arguments):
    command = [broker.program("busctl"), "--socket", broker.socket, *arguments]
    env = harness.without_leak_check(broker.environment())
    return broker.spawn(command, "nobody", env=env, preexec=harness.drop_root)


def catch_up(brokers):
    """Returns once the stale broker has applied all changes."""
    _, _, stale = brokers
    brokers.wait_healthy()
    stale.busctl("config", "set", "log.retention.ms=3600000")


def test_readers(brokers):
    """A stale broker gets no records written after a revocation, in replicas or mirrors."""
    _, current, stale = brokers
    current.busctl("topic", "create", "mirrored", "-r", 1)
    current.busctl("topic", "create", "replicated", "-r", 3, "-p", 3)
    brokers.wait_healthy()
    index = [row["leader"] for row in current.partitions("replicated")].index(current.node)
    reader = as_nobody(stale, "consume", "replicated", "-p", index)
    send(current, "replicated", 1, index)
    reader.wait_for_line("^0$")
    guest = Member(
        stale, env=harness.without_leak_check(stale.environment()), preexec=harness.drop_root
    )
    guest.do("assign mirrored 0 0")
    count = mirror(current, "mirrored", guest)
    with cut_off(brokers):
        brokers.wait_fenced(stale)
        for topic, partition in ("replicated", index), ("mirrored", 0):
            current.busctl("topic", "alter", topic, "-c", "access.read=self")
            current.busctl("produce", topic, "-p", partition, stdin="secret\n")
        current.busd.wait_for_line(f"broker {stale.node} is fenced and may miss this change")
        poll_until_error(guest, "TOPIC_AUTHORIZATION_FAILED")
        assert len(guest.read) == count
        assert stale.busctl("health", check=False).returncode != 0
        segments = stale.partition_dir("replicated", index).glob("*.log")
        assert not any(b"secret" in segment.read_bytes() for segment in segments)
    assert reader.wait() != 0 and reader.lines() == ["0"], reader.tail()
    guest.end()
    catch_up(brokers)
    assert stale.busctl("consume", "replicated", "-p", index, "-e").stdout == "0\nsecret\n"


def test_without_quorum(brokers):
    """The tunnels and the console of a stale broker fail, and local traffic continues.

    The controller stops before it has fenced the stale broker, which thus remains a leader."""
    controller, current, stale = brokers
    stale.busctl("topic", "create", "local", "-r", 1)
    current.busctl("user", "add", ANNA[0], stdin=ANNA[1] + "\n")
    catch_up(brokers)
    path = f"/api/topics?broker={current.node}"
    with connect_as_nobody(current) as client:
        response = client.request(ROUTE, 0, b"\0" + struct.pack(">i", stale.node) + b"\0")
        assert (response.number("b"), response.number("h")) == (0, 0)
        assert client.produce("local", wire.batch([b"before"])) == 0
        with stale.on_host():
            harness.until(lambda: web.get(stale, path, login=ANNA).status == 200, "the console")
        with cut_off(brokers):
            current.busctl("topic", "alter", "local", "-c", "access.write=self")
            current.busctl("user", "delete", ANNA[0])
            with controller.paused():
                with stale.on_host():
                    assert web.get(stale, path, login=ANNA).status == 503
                client.send(wire.PRODUCE, 3, wire.produce("local", wire.batch([b"late"]), acks=1))
                assert client.closed()
                stale.busctl("produce", "local", stdin="local\n")
                assert stale.busctl("consume", "local", "-e").stdout == "before\nlocal\n"
    catch_up(brokers)


def test_administration(brokers):
    """An administrative change is authorized with the current rights."""
    controller, current, stale = brokers
    current.busctl("topic", "create", "moved", "-r", 1)
    current.busctl("acl", "add", "-x", "nobody", "-C", "-o", "alter")
    catch_up(brokers)
    move = b"\2\6moved\2" + struct.pack(">ibi", 0, 2, controller.node) + b"\0\0\0"
    with connect_as_nobody(stale) as client:
        with cut_off(brokers):
            current.busctl("acl", "add", "-x", "nobody", "-d", "-C", "-o", "alter")
            client.send(ALTER_PARTITION_REASSIGNMENTS, 0, b"\0" + struct.pack(">i", 60000) + move)
            assert len(stale.json("acl", "list")) == 1
        response = client.receive()
    assert b"moved\2" + struct.pack(">ih", 0, CLUSTER_AUTHORIZATION_FAILED) in response.raw
    assert current.partitions("moved")[0]["replicas"] == [current.node]
