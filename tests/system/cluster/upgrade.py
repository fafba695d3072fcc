# SPDX-License-Identifier: Apache-2.0
"""Tests a rolling upgrade under load, to a busd that has a further metadata.version,
and a backup of the same cluster."""

import cluster
import cluster_load
import harness
import pytest

LIMIT = "metadata.version.max"
THIS, NEXT = harness.Bus.daemon, harness.BUILD / "tests/system/versions/busd_next"
CURRENT, NEWEST = 2, 3
RAISED = f"raised to {NEWEST}"
TOPIC = cluster_load.TOPIC
LOADING, NOT_AVAILABLE, NOT_COORDINATOR, UNKNOWN_MEMBER_ID = 14, 15, 16, 25


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=cluster_load.SETTINGS) as shared:
        yield shared


@pytest.fixture(scope="module")
def load(brokers):
    clients = cluster_load.Load(brokers)
    for host in brokers:
        clients.start_clients(host, member=False)
    cluster_load.call(brokers.node(1), "FindCoordinator", 0, Key="g")  # creates __consumer_offsets
    clients.wait_recovered()
    return clients


def fails(broker, words, *arguments):
    harness.expect_failure(broker.busctl(*arguments, check=False), 1, words)


def versions(broker):
    status = broker.status()
    return status["metadata_version"], [row["max_metadata_version"] for row in status["brokers"]]


def restart(load, broker, program):
    load.down.add(broker)
    assert broker.stop() == 0, broker.busd.tail()
    broker.daemon = program
    broker.start()
    load.down.remove(broker)
    load.wait_recovered()


@pytest.mark.step
def test_mixed(brokers, load):
    """Versions can be mixed, and a broker can go back."""
    a, b, c = brokers
    assert versions(a) == (CURRENT, [CURRENT] * 3)
    restart(load, a, NEXT)
    assert versions(b) == (CURRENT, [NEWEST, CURRENT, CURRENT])
    fails(a, f"broker 2 does not support metadata.version {NEWEST}", "cluster", "upgrade")
    a.busctl("topic", "create", "old", "-r", 2, "-c", "retention.ms=1h")
    restart(load, a, THIS)
    assert versions(b) == (CURRENT, [CURRENT] * 3)
    restart(load, a, NEXT)


@pytest.mark.step
def test_rolling(brokers, load):
    """The version rises once all brokers support it."""
    a, b, c = brokers
    restart(load, b, NEXT)
    load.down.add(c)
    c.stop()
    brokers.until(lambda: versions(a) == (CURRENT, [NEWEST, NEWEST, None]), "broker 3 to be down")
    fails(a, "broker 3 is down", "cluster", "upgrade")
    c.daemon = NEXT
    c.start()
    load.down.remove(c)
    load.wait_recovered()
    assert "cluster upgrade" in a.busctl("cluster", "status", check=False).stdout
    for broker in (b, c):
        assert broker.json("cluster", "upgrade") == [{"metadata_version": NEWEST}]
    a.busctl("config", "set", "--group", "g", "consumer.session.timeout.ms=1m")
    assert versions(a) == (NEWEST, [NEWEST] * 3)
    for broker in brokers:
        load.start_member(broker)
    load.wait_recovered()


@pytest.mark.step
def test_history(brokers):
    """Cluster log explains the restarts."""
    text = brokers.node(2).busctl("cluster", "log").stdout
    for words in ("broker 1 fenced", f"{TOPIC}-0: ", "(a follower caught up)", RAISED):
        assert words in text, text


@pytest.mark.step
def test_backup(brokers, load):
    """A backup of a cluster under load is consistent.

    The clients keep producing and committing, and other brokers lead most partitions."""
    b = brokers.node(2)

    def has_all_commits():
        (group,) = b.json("group", "describe", cluster_load.GROUP)
        return sum(row["committed"] is not None for row in group["partitions"]) == load.partitions

    load.until(has_all_commits, "a commit for each partition")
    acknowledged = load.acked_ends()
    b.busctl("backup", b.directory / "backup")
    with harness.Bus() as new:
        new.daemon = NEXT
        new.busctl("restore", b.directory / "backup", new.data)
        new.start()
        assert "60000" in str(new.json("config", "list", "--group", "g"))
        ends = [row["end_offset"] for row in new.partitions(TOPIC)]
        assert all(end >= acknowledged[i] for i, end in enumerate(ends)), (ends, acknowledged)
        (group,) = new.json("group", "describe", cluster_load.GROUP)
        commits = {row["partition"]: row["committed"] for row in group["partitions"]}
        assert commits and all(0 <= at <= ends[i] for i, at in commits.items()), (commits, ends)
        for partition, end in enumerate(ends):
            read = ("consume", "-p", partition, "-c", end, "-e", TOPIC)
            assert new.json(*read) == b.json(*read), partition
        new.busctl("produce", "-p", 0, TOPIC, stdin="acks=all needs no second replica\n")
        assert len(new.json("cluster", "status", check=False)[0]["brokers"]) == 1


@pytest.mark.step
def test_records(load):
    """No record is lost, duplicated or reordered."""
    load.finish()


@pytest.mark.step
def test_too_old(brokers):
    """An older broker can neither start nor join."""
    c = brokers.node(3)
    c.stop()
    c.launch("--set", f"{LIMIT}=1")
    assert c.busd.wait() == 78 and "cannot be lowered" in c.busd.err(), c.busd.tail()
    c.daemon = THIS
    harness.expect_failure(c.run(*c.command()), 1, f"version {NEWEST}; start a newer busd")
    new = brokers.prepare()
    new.token = new.directory / "token"
    new.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
    new.launch()
    assert new.busd.wait() != 0 and f"supports only {CURRENT}" in new.busd.err(), new.busd.tail()


def test_forced():
    """--force excludes a broker that is down until it is upgraded."""
    with cluster.Cluster(3) as brokers:
        a, b, c = brokers
        for broker in (a, b):
            assert broker.stop() == 0, broker.busd.tail()
            broker.daemon = NEXT
            broker.start()
            brokers.wait_healthy()
        fails(a, "broker 3 does not support", "cluster", "upgrade", "--force")
        assert c.stop() == 0, c.busd.tail()
        brokers.until(
            lambda: versions(a) == (CURRENT, [NEWEST, NEWEST, None]), "broker 3 to be down"
        )
        assert a.json("cluster", "upgrade", "--force") == [{"metadata_version": NEWEST}]
        c.launch()
        assert c.busd.wait() == 1 and "start a newer busd" in c.busd.err(), c.busd.tail()
        c.daemon = NEXT
        c.start()
        brokers.wait_healthy()
        brokers.until(lambda: versions(c) == (NEWEST, [NEWEST] * 3), "broker 3 to catch up")


def heartbeat(brokers, epoch, **values):
    """Returns the coordinator's response to a member of a consumer group."""

    def attempt():
        for broker in brokers:
            cluster_load.call(broker, "FindCoordinator", 0, Key="g")
            member = {"GroupId": "g", "MemberId": "m", "MemberEpoch": epoch, **values}
            response = cluster_load.call(broker, "ConsumerGroupHeartbeat", 1, **member)
            if response["ErrorCode"] not in (LOADING, NOT_AVAILABLE, NOT_COORDINATOR):
                return response
        return None

    return harness.until(attempt, "a coordinator")


def test_consumer_groups():
    """After a restore, a member of a consumer group must join again."""
    join = {"RebalanceTimeoutMs": 60000, "SubscribedTopicNames": [TOPIC], "TopicPartitions": []}
    with cluster.Cluster(2) as brokers:
        a = brokers.node(1)
        a.busctl("topic", "create", TOPIC)
        joined = heartbeat(brokers, 0, **join)
        assert joined["ErrorCode"] == 0 and joined["Assignment"]["TopicPartitions"], joined
        a.busctl("backup", a.directory / "backup")
        with harness.Bus() as new:
            new.busctl("restore", a.directory / "backup", new.data)
            new.start()
            response = heartbeat([new], joined["MemberEpoch"])
            assert response["ErrorCode"] == UNKNOWN_MEMBER_ID, response
            joined = heartbeat([new], 0, **join)
            assert joined["ErrorCode"] == 0 and joined["Assignment"]["TopicPartitions"], joined


def test_single():
    """A single broker upgrades itself."""
    with harness.Bus(settings={LIMIT: 1}) as bus:
        bus.daemon = NEXT
        bus.start()
        assert bus.json("cluster", "status", check=False)[0]["metadata_version"] == 1
        bus.stop()
        bus.settings.clear()
        bus.start()
        harness.until(lambda: RAISED in bus.busctl("cluster", "log").stdout, "the upgrade")
