# SPDX-License-Identifier: Apache-2.0
"""Tests what an operator sees of transactions: `busctl transaction`, ACLs, health and backups.
tests/unit/api/status/test_api_txn_health.c tests the health check that takes over a minute."""

import contextlib
import signal
import sys

import cluster
import harness
import pytest
import web

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

PRODUCER_FENCED = 90
COMMITTED = "-X", "isolation.level=read_committed"
SETTINGS = {**web.LISTENER, "log.flush.on.ack": "false", "log.retention.check.interval.ms": "1h"}


def begin(client, name, *topics, versions=txn.V2):
    """Returns a producer whose open transaction has its name as a record in each topic."""
    producer = txn.start(client, name, versions)
    for topic in topics:
        producer.send(topic, name)
    return producer


def states(bus):
    return {row["transactional_id"]: row["state"] for row in bus.json("transaction", "list")}


def fails(bus, code, words, *arguments):
    harness.expect_failure(bus.busctl("transaction", *arguments, check=False), code, words)


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared


@pytest.fixture(scope="module")
def client(bus):
    with connection.Client(bus.socket) as shared:
        yield shared


def test_lists_and_describes(bus, client):
    """List, describe and completion."""
    assert states(bus) == {}
    bus.busctl("topic", "create", "a", "b", "-p", 2)
    begin(client, "idle")
    assert begin(client, "done", "a").commit() == 0
    harness.until(lambda: states(bus)["done"] == "CompleteCommit", "the marker")
    producer = begin(client, "open", "a", "b")
    expected = [("done", "CompleteCommit"), ("idle", "Empty"), ("open", "Ongoing")]
    assert list(states(bus).items()) == expected
    (state,) = bus.json("transaction", "describe", "open")
    assert (state["producer_id"], state["timeout_ms"]) == (producer.id, 600000), state
    for rows in state["partitions"], bus.json("transaction", "list", "a", "b"):
        found = sorted((row["topic"], row["partition"], row["first_offset"]) for row in rows)
        assert found == [("a", 0, 2), ("b", 0, 0)], rows
    assert bus.json("transaction", "list", "a:1") == []
    words = "--socket", bus.socket, "transaction", "abort", "o"
    assert bus.run(bus.program("busctl"), "__complete", *words).stdout == "open\n"
    fails(bus, 1, "does not exist", "describe", "missing")
    fails(bus, 1, "missing", "list", "missing")


def test_aborts(bus, client):
    """An abort covers all partitions, and spares an idle producer."""
    bus.busctl("topic", "create", "c", "d")
    for versions in txn.V1, txn.V2:
        producer = begin(client, "by-id", "c", "d", versions=versions)
        bus.busctl("transaction", "abort", "by-id")
        assert producer.commit() == PRODUCER_FENCED
        producer = begin(client, "by-producer", "c", "d", versions=versions)
        bus.busctl("transaction", "abort", "--topic", "c", "--producer-id", producer.id)
        assert producer.commit() != 0
        assert txn.read_committed(client, "c") == txn.read_committed(client, "d") == []
    fails(bus, 1, "no open transaction", "abort", "-t", "c", "-P", producer.id)
    bus.busctl("topic", "create", "forced")
    bus.busctl("transaction", "abort", "-t", "forced", "-P", 7, "--force")
    assert txn.fetch(client, "forced")["HighWatermark"] == 1
    fails(bus, 1, "does not exist", "abort", "missing")
    assert "missing" not in states(bus)
    idle = begin(client, "idle")
    fails(bus, 1, "no open transaction", "abort", "idle")
    idle.send("c", "it is not fenced")
    fails(bus, 2, "together", "abort", "-t", "c")
    fails(bus, 2, "transactional id", "abort")


def problems(check, *brokers):
    reports = (broker.json("health", check=False)[0] for broker in brokers)
    return "".join(p["message"] for r in reports for p in r["problems"] if p["check"] == check)


@pytest.mark.root
def test_rights(bus, client):
    """Another user needs an ACL to see or abort a transaction."""

    def run(*arguments):
        command = bus.program("busctl"), "--socket", bus.socket, "transaction", *arguments
        return bus.run(*command, preexec=harness.drop_root)

    def visible():
        texts = [run(*words.split()).stdout for words in ("list", "list e", "describe ours")]
        with harness.as_user(harness.NOBODY):
            return [*texts, str(web.pages(bus, "/api/transactions"))]

    bus.busctl("topic", "create", "e")
    bus.busctl("topic", "create", "secret", "-c", "access.read=self", "-c", "access.write=self")
    producer = begin(client, "ours", "e", "secret")
    assert not any("ours" in text for text in visible()), visible()
    harness.expect_failure(run("abort", "ours"), 1, "not authorized")
    harness.expect_failure(run("abort", "-t", "e", "-P", str(producer.id)), 1, "not authorized")
    bus.busctl("acl", "add", "-x", "nobody", "--transactional-id", "our*", "-o", "describe")
    (acl,) = bus.json("acl", "list", "-T", "ours")
    assert (acl["resource"], acl["name"]) == ("transactional-id", "our*"), acl
    assert all("ours" in text and "secret" not in text for text in visible()), visible()
    harness.expect_failure(run("abort", "ours"), 1, "not authorized")
    bus.busctl("acl", "add", "-x", "nobody", "-T", "ours", "-o", "write")
    assert run("abort", "ours").returncode == 0
    assert txn.read_committed(client, "e") == []

    # An administrator's abort leaves the id to its owner.
    with harness.as_user(harness.NOBODY):
        other = connection.Client(bus.socket)
    with other:
        begin(other, "theirs", "e")
        bus.busctl("transaction", "abort", "theirs")
        assert begin(other, "theirs", "e").commit() == 0


def test_ignores_unread_markers(bus, client):
    """Health does not take a marker for a record."""
    bus.busctl("topic", "create", "marked", "later", "-c", "retention.ms=1000")
    producer = begin(client, "marker", "marked")
    producer.send_offset("g", "marked", 1)
    producer.send_offset("g", "later", 0)
    assert producer.commit() == 0 and len(txn.stable_log(client, "marked")) == 2
    bus.busctl("produce", "later", stdin="x\n")
    command = [bus.program("busctl"), "--socket", bus.socket, "consume", "marked", "later"]
    command += ["-G", "g", "-X", "enable.auto.commit=false"]
    member = bus.spawn(command, "member", env=bus.environment())
    member.until(lambda _: "in later" in problems("unread_records_expiring", bus), "a warning")
    assert "in marked" not in problems("unread_records_expiring", bus)
    member.stop()


def test_lists_many(bus, client):
    """Long lists.

    More ids than one request describes, and more open transactions than busctl expects."""
    bus.busctl("topic", "create", "many")
    names = [f"many-{i}" for i in range(210)]
    for i, name in enumerate(names):
        begin(client, name, *(["many"] if i < 20 else []))
    assert set(names) <= set(states(bus))
    rows = bus.json("transaction", "list", "many")
    assert [row["transactional_id"] for row in rows] == names[:20], rows


def test_shutdown(bus):
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()


def test_backs_up():
    """A backup has the committed records and offsets, and no transaction."""
    with contextlib.ExitStack() as stack:
        bus, new = (stack.enter_context(harness.Bus()) for _ in range(2))
        bus.start()
        client = stack.enter_context(connection.Client(bus.socket))
        bus.busctl("topic", "create", "t")
        # The aborted transactions overlap, and end in another order than they begin.
        first, second, third = (begin(client, name, "t") for name in ("first", "second", "third"))
        third.send_offset("g", "t", 1)
        assert second.abort() == third.commit() == first.abort() == 0
        first.send("t", "again")
        assert first.commit() == 0 and txn.stable_offset(client, "g", "t") == 1
        late, undone = begin(client, "late", "t"), begin(client, "undone", "t")
        undone.send_offset("g", "t", 2)
        bus.busctl("produce", "t", stdin="plain\n")

        path = bus.directory / "backup"
        command = [bus.program("busctl"), "--socket", bus.socket, "backup", path]
        backup = bus.spawn(command, "backup", env=bus.environment())
        harness.until((path / "topics/t-0").exists, "the backup to reach the open transactions")
        begin(client, "beyond", "t")  # stays open, and must not delay the backup
        assert late.commit() == undone.abort() == 0
        assert backup.wait() == 0, backup.tail()

        expected = ["third", "again", "late", "plain"]
        dump = bus.busctl("log", "dump", "-r", "--json", path / "topics/t-0").stdout
        bus.busctl("topic", "create", "refilled")
        bus.busctl("produce", "-J", "refilled", stdin=dump)
        assert bus.busctl("consume", "-e", "refilled").stdout.split() == expected

        new.busctl("restore", path, new.data)
        new.start()
        for options in (), COMMITTED:
            assert new.busctl("consume", "-e", "t", *options).stdout.split() == expected
        assert states(new) == {} and new.json("transaction", "list", "t") == []
        client = stack.enter_context(connection.Client(new.socket))
        assert txn.offset_fetch(client, "g", "t")["CommittedOffset"] == 1
        new.busctl("log", "verify", new.data / "topics")
        assert begin(client, "undone", "t").abort() == begin(client, "late", "t").commit() == 0
        harness.until(lambda: not new.json("transaction", "list", "t"), "the markers")
        assert new.busctl("consume", "-e", "t", *COMMITTED).stdout.split() == expected + ["late"]
        assert new.stop() == 0, new.busd.tail()
        new.busctl("log", "verify", new.data / "topics")


def test_backup_waits():
    """A backup waits for a slow transaction.

    The commit comes only after the backup has fetched in vain at the open transaction."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="plain\n")
        path = bus.directory / "backup"
        command = [bus.program("busctl"), "--socket", bus.socket, "backup", path]
        armed = bus.directory / "armed"
        env = bus.environment(fault="main:send:3:stop", when=armed)

        with connection.Client(bus.socket) as client:
            slow = begin(client, "slow", "t")
            backup = bus.spawn(command, "backup", env=env)
            harness.until((path / "topics/t-0").exists, "the backup to reach the transaction")
            armed.touch()
            backup.wait_stopped()

            assert slow.commit() == 0
            backup.signal(signal.SIGCONT)
            assert backup.wait() == 0, backup.tail()

        assert bus.json("log", "dump", "-r", path / "topics/t-0")[1]["value"] == "slow"


def test_in_a_cluster():
    """The commands reach all brokers, and health reports a missing marker."""

    def begin_at(coordinator, prefix):
        """Begins a transaction in the topic, with an id that this broker coordinates."""
        client = stack.enter_context(connection.Client(coordinator.socket))

        def is_local(name):
            found = txn.call(client, "FindCoordinator", 3, Key=name, KeyType=1)
            return found["NodeId"] == coordinator.node

        producer = begin(client, next(filter(is_local, (f"{prefix}{i}" for i in range(1000)))))
        with connection.Client(leader.socket) as producer.client:
            producer.send("t", prefix)
        producer.client = client
        return producer

    def stalls():
        return problems("coordinator_stalled", first, second).partition("decided transactions")[2]

    with cluster.Cluster() as brokers, contextlib.ExitStack() as stack:
        brokers.node(1).busctl("topic", "create", "t", "-r", 1)
        leader = brokers.leader("t")
        first, second = brokers.others(leader)
        a, b, c = begin_at(first, "a"), begin_at(second, "b"), begin_at(first, "c")
        assert states(leader) == {producer.name: "Ongoing" for producer in (a, b, c)}
        second.busctl("transaction", "abort", a.name)
        first.busctl("transaction", "abort", "-t", "t:0", "-P", b.id)
        brokers.until(lambda: len(first.json("transaction", "list", "t")) == 1, "the aborts")

        leader.kill()
        brokers.wait_fenced(leader)
        assert c.commit() == 0
        fails(second, 1, "already decided (PrepareCommit)", "abort", c.name)
        (row,) = second.json("transaction", "describe", c.name)[0]["partitions"]
        assert (row["topic"], row["error"]) == ("t", "LEADER_NOT_AVAILABLE"), row
        brokers.until(lambda: f"{c.name} in t-0" in stalls(), "the report of the marker")
        leader.start()
        brokers.until(lambda: not stalls(), "the marker")
        with connection.Client(leader.socket) as client:
            assert txn.read_committed(client, "t") == ["c"]
