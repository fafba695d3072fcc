# SPDX-License-Identifier: Apache-2.0
"""A device, and a laptop that has joined it without roles. The laptop comes and goes, and its link
may be slow. test_quorum.c has the rules for the clocks and the faults of larger clusters."""

import contextlib
import re

import cluster
import harness
import pytest
import web
from group_member import Member, poll_until, subscribed

pytestmark = pytest.mark.root

FRAME_BYTES = 100_000
SETTINGS = {
    **web.LISTENER,
    "broker.session.timeout.ms": 2000,
    "offsets.topic.num.partitions": 1,
    "request.timeout.ms": 3_600_000,  # leaves the timeout of a change to the client
}
CHECKS_OF_BROKERS = "quorum", "broker_down", "broker_network", "broker_address", "config_differs"

brokers = cluster.Cluster(0, hosts=True, settings=SETTINGS)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global device, laptop
    with brokers:
        device = brokers.add({"log.retention.ms": 3_600_000})  # which the laptop's file lacks
        laptop = brokers.add({"node.roles": ""})
        yield


@contextlib.contextmanager
def stopped(broker):
    assert broker.stop() == 0
    try:
        yield
    finally:
        broker.start()
        brokers.wait_healthy()


def laptop_row():
    return device.status()["brokers"][1]


def expect_healthy_device(absent):
    def count_absent():
        with device.on_host():
            page = web.get(device, "/metrics").body.decode()
        return int(re.findall(r"^shmbus_cluster_absent_\w+ (\d+)", page, re.M)[0])

    brokers.until(lambda: count_absent() == absent, "the metric")
    problems = device.json("cluster", "status", "-t", 30, check=False)[0]["problems"]
    assert not [p for p in problems if p.get("check") in (None, *CHECKS_OF_BROKERS)]
    device.busctl("group", "list")


def test_advice():
    """Only a host with roles gets the advice for two brokers."""
    note = device.busctl("cluster", "invite", "--no-roles").stderr
    assert "--set node.roles= --join" in note and "two brokers" not in note
    assert "two brokers" not in device.busd.err()
    assert "--no-roles" in device.busctl("cluster", "invite").stderr
    expect_healthy_device(absent=0)


def test_absent():
    """Without the laptop, the device is healthy and runs its scheduled jobs."""
    with stopped(laptop):
        brokers.wait_fenced(laptop)
        expect_healthy_device(absent=1)
        device.busctl("queue", "create", "later")
        device.busctl("produce", "--delay", "500ms", "later", stdin="dock\n")
        assert "dock" in device.busctl("work", "--count", 1, "later", "--", "cat").stdout

        device.busd.wait_for_line(".*cannot connect to broker 2")
        assert not re.findall("WARNING.*broker 2.*", device.busd.err())


@pytest.mark.needs("nft")
def test_firewall():
    """Only the laptop's own health reports that it accepts no connections."""
    rule = f"type filter hook input priority 0; tcp dport {cluster.PORT} drop;"
    with stopped(laptop):
        assert laptop.run("nft", f"table ip wall {{ chain in {{ {rule} }}; }}").returncode == 0

    laptop.wait_problem("broker_network", text="broker 2")
    expect_healthy_device(absent=1)
    brokers.until(lambda: laptop_row()["state"] == "unreachable", "the laptop's state")

    assert laptop.run("nft", "delete table ip wall").returncode == 0
    expect_healthy_device(absent=0)
    assert not re.findall("(?:WARNING|omitted.*cannot connect).*broker 2.*", device.busd.err())


def test_keeps_roles():
    """A member keeps its roles unless node.roles is set."""
    with cluster.Cluster(1) as own:
        first, second = own.node(1), own.add({"node.roles": ""})
        del second.settings["node.roles"]
        for settings, roles in ({}, "none"), ({"node.roles": "replica"}, "replica"):
            assert second.stop() == 0
            own.wait_fenced(second)
            second.settings.update(settings)
            second.start()
            own.until(lambda: not first.status()["brokers"][1]["fenced"], "the registration")
            assert first.status()["brokers"][1]["roles"] == roles


def test_member_through_restart():
    """A partition has one owner if the device restarts while the laptop is out of reach."""

    def join(host, session_ms):
        settings = "group.id=owned", f"session.timeout.ms={session_ms}"
        member = subscribed(host, *settings, topics="owned")
        poll_until(lambda: member.owned, member)
        return member

    # The session is longer than the time that a local member has to return after a restart.
    device.busctl("topic", "create", "owned")
    member = join(laptop, 12000)
    device.kill()
    with brokers.isolated(laptop):
        device.start()
        successor = join(device, 45000)
        member.do("poll 0")
        assert not member.owned, member.events

    brokers.wait_healthy()
    successor.end()
    member.process.kill()


def test_declarations():
    """Declaring what exists needs no controller, also after a restart."""
    declarations = (
        "topic create imu --if-not-exists --memory 4m",
        "table create limits",
        "queue create jobs -c share.delivery.count.limit=3",
    )

    def declare():
        for command in declarations:
            # busd would wait for a controller for longer than this.
            busctl = laptop.program("busctl"), "--socket", laptop.socket
            done = laptop.run(*busctl, *command.split(), seconds=25)
            assert done.returncode == 0, done

    declare()
    with stopped(device):
        declare()
        laptop.stop()
        laptop.start()
        declare()
        harness.expect_failure(laptop.busctl("queue", "create", "imu", check=False), 1)


# ---- consume.mode=latest ------------------------------------------------------------------------


def send_frames(topic, count, partition=0):
    device.busctl("produce", topic, "-p", partition, stdin=("x" * FRAME_BYTES + "\n") * count)


def current_viewer(topic, partitions=1):
    """Returns a consumer on the laptop that has read the only record of partition 0."""
    device.busctl("topic", "create", topic, "-p", partitions)
    viewer = Member(
        laptop, "consume.mode=latest", "auto.offset.reset=earliest", f"group.id={topic}"
    )
    viewer.do(f"subscribe {topic}")
    send_frames(topic, 1)
    poll_until(lambda: viewer.read, viewer)
    viewer.do("poll 200")  # leaves a request waiting at the leader
    viewer.read.clear()
    return viewer


def test_rare_polls():
    """A poll gets a record that is newer than the previous poll."""
    viewer = current_viewer("display")
    for _ in range(4):
        goal = laptop.received_bytes() + FRAME_BYTES
        send_frames("display", 1)
        harness.until(lambda: laptop.received_bytes() >= goal, "the transfer")

    poll_until(lambda: viewer.read, viewer)
    assert viewer.read[0][2] >= 3  # the last one may still be on its way to the process
    viewer.end()


def test_slow_link():
    """The newest records do not wait for a backlog to cross a slow link."""
    frames = 50
    viewer = current_viewer("cameras", partitions=2)
    brokers.limit_rate(laptop, "4mbit")
    before = laptop.received_bytes()

    for partition in 0, 1:
        send_frames("cameras", frames + partition, partition)
    poll_until(lambda: {("cameras", p, frames) for p in (0, 1)} <= set(viewer.read), viewer)
    assert laptop.received_bytes() - before < frames * FRAME_BYTES
    viewer.end()
