# SPDX-License-Identifier: Apache-2.0
"""The group coordinator moves with the leader of its partition of __consumer_offsets."""

import itertools
import signal

import cluster
import forwarding
import group_member
import harness
import pytest
import wire_member

OFFSETS = "__consumer_offsets"
FIND_COORDINATOR = 10
LOADING, NOT_AVAILABLE, NOT_COORDINATOR = 14, 15, 16
SETTINGS = {
    **wire_member.SETTINGS,
    "offsets.topic.num.partitions": 1,
    "offsets.commit.timeout.ms": 500,
    "leader.imbalance.check.interval.ms": 0,
}


def find_coordinator(broker):
    """Returns the node id that a broker names, or None."""
    client = wire_member.Member(broker, "finder")
    response = client.request(FIND_COORDINATOR, 0, wire_member.text("g"))
    client.socket.close()
    error = response.number("h")
    assert error in (0, NOT_AVAILABLE), error
    return None if error else response.number("i")


def follow(brokers, member):
    """Connects the member to the coordinator, once that serves the group."""

    def attempt():
        node = find_coordinator(brokers.running()[0])
        if not node or not brokers.node(node).is_running():
            return False
        member.bus = brokers.node(node)
        member.connect()
        member.committed()  # unlike a heartbeat, this fails while the coordinator is loading
        return member.fetch_error not in (LOADING, NOT_AVAILABLE, NOT_COORDINATOR)

    brokers.until(attempt, "a coordinator")
    return member.bus


def join(brokers, member):
    follow(brokers, member)
    member.start_join()
    assert member.read_join()[0] == 0
    member.send_sync({member.id: "all"})
    assert member.read_sync() == 0


def commit(brokers, member, offset):
    brokers.until(lambda: follow(brokers, member) and member.commit(offset) == 0, "a commit")


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(1, settings={**SETTINGS, "cluster.auto.rebalance": "false"}) as shared:
        yield shared


@pytest.fixture(scope="module")
def member(brokers):
    return wire_member.Member(brokers.node(1), "m", session_ms=120000)


@pytest.mark.step
def test_grows(brokers, member):
    """A single broker's offsets and groups survive its growth into a cluster."""
    first = member.bus
    first.busctl("topic", "create", "t")
    join(brokers, member)
    commit(brokers, member, 7)
    brokers.add()
    brokers.add()
    brokers.wait_isr(OFFSETS, brokers)
    assert follow(brokers, member) is first
    assert member.heartbeat() == 0 and member.committed() == 7
    for other in brokers.others(first):
        assert find_coordinator(other) == first.node
        assert wire_member.Member(other, "lost").commit(1) == NOT_COORDINATOR


@pytest.mark.step
def test_fails_over(brokers, member):
    """Each acknowledged commit and the generation survive the coordinator's death."""
    generation = member.generation
    for offset in (10, 20, 30):
        commit(brokers, member, offset)
        old = member.bus
        old.kill()
        assert follow(brokers, member) is not old
        assert member.heartbeat() == 0 and member.generation == generation
        assert member.committed() == offset
        old.start()
        brokers.wait_healthy()


@pytest.mark.step
def test_deposed(brokers, member):
    """A coordinator that hands over answers the requests that wait for it."""
    old = follow(brokers, member)
    waiting = wire_member.Member(old, "waiting", session_ms=60000)
    waiting.start_join()
    harness.until(lambda: member.heartbeat() == wire_member.REBALANCE_IN_PROGRESS, "the join")
    assert old.stop() == 0
    assert waiting.read_join()[0] == NOT_COORDINATOR
    follow(brokers, member)
    assert member.heartbeat() == 0 and member.committed() == 30
    old.start()
    brokers.wait_healthy()


@pytest.mark.step
def test_needs_two_replicas(brokers, member):
    """A commit is not acknowledged while only the coordinator can store it."""
    coordinator = follow(brokers, member)
    a, b = brokers.others(coordinator)
    with a.paused(), b.paused():
        assert member.commit(40) != 0
        assert member.committed() == 30
    commit(brokers, member, 41)
    assert member.committed() == 41


@pytest.mark.step
def test_recreated_topic(brokers, member):
    """A topic inherits no offsets, even if no coordinator saw its predecessor being deleted."""
    brokers.wait_healthy()
    coordinator = follow(brokers, member)
    other = brokers.others(coordinator)[0]
    with coordinator.paused():
        other.busctl("topic", "delete", "t")
        other.busctl("topic", "create", "t")
        coordinator.kill()
    follow(brokers, member)
    assert member.committed() == 0  # the topic has appeared while the group subscribed to it


def test_deferred_commits():
    """Frequent commits for a memory topic survive an orderly stop or move of the coordinator."""
    with cluster.Cluster(1, settings={**SETTINGS, "cluster.auto.rebalance": "false"}) as brokers:
        first = brokers.node(1)
        first.busctl("topic", "create", "t", "--memory", "4m")
        first.busctl("produce", "t", stdin="x\n" * 20)
        member = wire_member.Member(first, "m", session_ms=120000)
        join(brokers, member)

        def restart():
            assert member.bus.stop() == 0
            member.bus.start()
            brokers.wait_healthy()

        def grow():
            brokers.wait_isr(OFFSETS, [first, brokers.add()])

        def drain():
            assert member.bus is not first
            first.busctl("cluster", "drain", member.bus.node)

        brokers.add({"node.roles": "voter"})
        offsets = iter(range(20))
        for change in restart, grow, restart, drain:
            for offset in itertools.islice(offsets, 3):
                commit(brokers, member, offset)
            change()
            follow(brokers, member)
            assert member.committed() == offset, change


def test_slow_disks():
    """A member gets its offsets from a coordinator with a slow disk.

    The coordinator writes a record before it returns stable offsets. That takes longer here than
    a poll waits at first."""
    with cluster.Cluster(0, settings={"offsets.topic.num.partitions": 1}) as brokers:
        for _ in range(2):
            broker = brokers.prepare()
            if broker.node > 1:
                broker.token = broker.directory / "token"
                broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
            slow = brokers.node(1).directory / "slow"
            rule = f"before:fdatasync@{OFFSETS}:1+:delay:700"
            broker.start(env=broker.environment(fault=rule, when=slow))
        brokers.wait_healthy()
        broker.busctl("topic", "create", "t", "-p", 1)
        broker.busctl("produce", "t", stdin="a\nb\n")
        assert broker.busctl("consume", "-G", "g", "-c", 1, "t").stdout == "a\n"
        slow.touch()
        assert broker.busctl("consume", "-G", "g", "-c", 1, "t").stdout == "b\n"
        slow.unlink()


def test_slow_link():
    """A member opens its partitions over a slow link.

    Every request to the leader takes longer than a poll waits at first."""
    with cluster.Cluster(0, settings={"offsets.topic.num.partitions": 1}) as brokers:
        relays = []
        for node, settings in (1, {}), (2, {"node.roles": ""}):
            host, port = brokers.address(node), cluster.PORT + 1
            relays.append(forwarding.Relay((host, port), (host, cluster.PORT)))
            brokers.add({"cluster.advertised.listener": f"{host}:{port}", **settings})
        leader, remote = brokers
        leader.busctl("topic", "create", "t", "-p", 1)
        leader.busctl("produce", "t", stdin="a\nb\n")
        for relay in relays:
            relay.round_trip_s = 0.6
        assert remote.busctl("consume", "-G", "first", "-c", 1, "t").stdout == "a\n"
        assert remote.busctl("consume", "-G", "last", "--latest", "-c", 1, "t").stdout == "b\n"
        for relay in relays:
            relay.close()


def test_short_session():
    """Once a broker is in a cluster, a dynamic member's default session is the shortest."""
    settings = {"group.min.session.timeout.ms": 10500}  # above that default
    with cluster.Cluster(1, settings=settings) as brokers:
        first = brokers.node(1)
        group_member.create_topic(first, partitions=3)
        kinds = ["group.instance.id=static"], ["session.timeout.ms=45000"], []
        members = [group_member.subscribed(first, *kind) for kind in kinds]
        group_member.poll_until(lambda: all(len(m.owned) == 1 for m in members), *members)

        # A new partition shows that each member has sent heartbeats since the broker has joined.
        brokers.add()
        first.busctl("topic", "alter", "t", "-p", 6)
        group_member.poll_until(lambda: all(len(m.owned) == 2 for m in members), *members)
        assert not any(event.startswith("lost") for m in members for event in m.events)

        def hosts():
            return {p["host"] for p in first.json("group", "describe", "g")[0]["partitions"]}

        # With equal sessions, the last member to be stopped would not be the first to be removed.
        for member in members:
            member.process.signal(signal.SIGSTOP)
        harness.until(lambda: len(hosts() - {None}) < 3, "the end of a session")
        assert hosts() - {None} == {f"unix:{m.process.pid}" for m in members[:2]}
        for member in members:
            member.process.kill()

        # In a cluster, a member's host names its broker, even if that is the coordinator.
        late = group_member.subscribed(first)
        harness.until(lambda: f"unix:{late.process.pid}@1" in hosts(), "the member", detail=hosts)


def test_list_without_quorum():
    """`group list` says at once that its host has no controller."""
    with cluster.Cluster(3) as brokers:
        alone = brokers.node(1)
        for broker in brokers.others(alone):
            broker.kill()
        harness.until(lambda: alone.status()["controller"] is None, "the loss of the controller")

        listing = alone.spawn(
            [alone.program("busctl"), "--socket", alone.socket, "group", "list"], "list"
        )
        listing.until(lambda p: "cannot reach a controller" in p.err(), "the notice")
        listing.kill()
