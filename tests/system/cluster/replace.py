# SPDX-License-Identifier: Apache-2.0
"""Brokers that have lost their disks are replaced, and a lost quorum is recovered."""

import shutil

import cluster
import harness
import history
import pytest

PRODUCER = ("acks=all", "enable.idempotence=true", "delivery.timeout.ms=600000")
SETTINGS = {"cluster.auto.rebalance": "false", "offsets.topic.num.partitions": 1}

producers = []  # those that have written to the topic t

pytestmark = pytest.mark.step


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        shared.node(1).busctl("topic", "create", "t", "-r", 3)
        yield shared


def write(broker, topic="t"):
    producer = broker.worker("stream", topic, len(producers) + 1, 50, *PRODUCER)
    assert producer.wait() == 0, producer.tail()
    if topic == "t":
        producers.append(producer)


def check_records(brokers, broker):
    def has_all():
        return broker.partitions("t")[0]["end_offset"] == 50 * len(producers)

    brokers.until(has_all, "all records to be committed")
    history.expect_valid(producers, broker.read_all("t"), min_acked=50 * len(producers))


def rejected(broker, command, *words):
    done = broker.busctl("cluster", *command.split(), check=False)
    harness.expect_failure(done, 1, *words)
    return done


def fails_to_start(broker, *words):
    done = broker.run(*broker.command())
    assert done.returncode in (1, 78) and all(word in done.stderr for word in words), done


def wait_for_plan(brokers, broker):
    """Returns what `cluster recover` says once the other brokers have been gone long enough."""

    def plan():
        done = rejected(broker, "recover")
        return "add --force" in done.stderr and done.stdout

    return brokers.until(plan, "a plan for the recovery")


def test_running_broker_is_kept(brokers):
    """A running broker is not replaced, and a quorum not recovered."""
    a, _, _ = brokers
    rejected(a, "invite --replace 3", "broker 3 is running")
    rejected(a, "invite --replace 3 --force", "broker 3 is running")
    rejected(a, "invite --replace 9", "not part of the cluster")
    rejected(a, "recover --force", "the cluster has its quorum")


def loses(brokers, part, *words):
    """Only brokers 2 and 3 have the latest records. If broker 3 could vote after it has forgotten
    them, it would elect broker 1."""
    a, b, c = brokers
    a.kill()
    brokers.wait_fenced(a)
    write(b)
    with b.paused():
        c.kill()
        if part == "cluster.key":
            (c.data / part).unlink()
        else:
            shutil.rmtree(c.data / part)
        a.start()
        if part == ".":
            token, c.token = c.token, None
            c.start()
            a.busd.wait_for_line("cannot connect to broker 3 .* has another key")
            assert [row["id"] for row in c.status()["brokers"]] == [1]
            c.kill()
            c.token = token
        else:
            fails_to_start(c, *words)
        assert not a.status()["controller"]
    brokers.wait_isr("t", [a, b])
    brokers.replace(c)
    brokers.wait_healthy()
    check_records(brokers, c)


def test_lost_raft_log(brokers):
    """A broker without its Raft log does not vote."""
    loses(brokers, "raft", "--replace 3")


def test_lost_metadata(brokers):
    """A broker without its metadata does not vote."""
    loses(brokers, "meta", "no metadata")


def test_lost_key(brokers):
    """A broker without its key does not vote."""
    loses(brokers, "cluster.key", "--replace 3")


def test_empty_data_directory(brokers):
    """A broker with an empty data directory does not vote."""
    loses(brokers, ".")


def test_loses_topics(brokers):
    """A broker without its partitions copies them again."""
    a, b, c = brokers
    a.kill()
    brokers.wait_fenced(a)
    write(b)
    c.kill()
    c.remove_shared_memory()
    shutil.rmtree(c.data / "topics")
    c.start()
    a.start()
    brokers.wait_healthy()
    write(c)
    brokers.until(lambda: list(c.partition_dir("t").glob("*.log")), "the replica to be copied")
    check_records(brokers, c)


def test_replacement_votes_and_leads(brokers):
    """The replacement votes and has all records."""
    a, b, c = brokers
    for other in (a, b):
        other.kill()
        brokers.wait_fenced(other)
        write(c)
        check_records(brokers, c)
        other.start()
        brokers.wait_healthy()


def test_old_disk_returns(brokers):
    """The old disk and an old token are refused."""
    a, _, c = brokers
    c.kill()
    brokers.wait_fenced(c)
    stale = a.busctl("cluster", "invite", "--replace", 3).stdout
    old, new = c.directory / "old", c.directory / "new"
    c.data.rename(old)
    brokers.replace(c)
    brokers.wait_healthy()
    c.kill()
    c.data.rename(new)
    old.rename(c.data)
    fails_to_start(c, "broker 3 cannot run any more: another broker has replaced it")
    shutil.rmtree(c.data)
    c.token.write_text(stale)
    fails_to_start(c, "already been replaced or removed")
    shutil.rmtree(c.data)
    new.rename(c.data)
    c.start()
    brokers.wait_healthy()


def test_only_copy(brokers):
    """Giving up the only copy of a partition takes --force."""
    a, _, c = brokers
    c.busctl("topic", "create", "solo", "-r", 1)
    write(c, "solo")
    epoch = brokers.partition("solo", via=c)["leader_epoch"]
    c.kill()
    brokers.wait_fenced(c)
    rejected(a, "invite --replace 3", "only complete replica of 1 partition", "solo-0", "--force")
    brokers.replace(c, "--force")
    brokers.wait_healthy()
    row = brokers.partition("solo", via=c)
    assert row["end_offset"] == 0 and row["leader_epoch"] > epoch, row
    write(c, "solo")


def test_majority_is_lost(brokers):
    """One of three brokers recovers, and says first what is lost."""
    a, b, c = brokers
    a.busctl("topic", "create", "behind", "-r", 3)
    write(a, "behind")
    a.kill()
    brokers.wait_isr("behind", [b, c])
    write(b, "behind")
    b.busctl("topic", "create", "forgotten")
    b.kill()
    c.kill()
    # Nothing but the session timeout tells a broker that starts that the others are gone.
    a.start()
    plan = wait_for_plan(brokers, a)
    for text in ("gives up brokers 2, 3", "a majority of the voters", "solo-0 loses all its"):
        assert text in plan, plan
    assert not a.status()["controller"]
    assert "solo-0" in a.busctl("cluster", "recover", "--force").stdout
    a.kill()
    a.start()
    brokers.until(lambda: a.status()["controller"] == 1, "broker 1 to be the controller")
    assert [row["state"] for row in a.status()["brokers"]] == ["up", "lost", "lost"]
    a.wait_problem("broker_lost", text="given up: broker 2 (")
    assert "forgotten" not in a.busctl("topic", "list").stdout
    fails_to_start(b, "broker 2 cannot run any more", "given it up as lost")
    brokers.replace(b)
    brokers.replace(c)
    brokers.wait_healthy()
    a.wait_problem("broker_lost", present=False)
    write(b)
    check_records(brokers, c)
    assert len(c.read_all("behind")) >= 50


def test_two_brokers(brokers):
    """One of two brokers recovers without a loss, and goes on alone."""
    a, b, c = brokers
    a.busctl("cluster", "drain", "--reduce-replicas", 3)
    brokers.remove(c, via=a)
    brokers.wait_healthy()
    assert "witness" in a.status()["problems"][0]["text"]
    b.busctl("topic", "create", "second", "-r", 1)
    write(a)
    b.kill()
    plan = wait_for_plan(brokers, a)
    assert "no change to topics" in plan and "second-0 loses all" in plan, plan
    assert "\nt-0" not in plan, plan
    done = a.json("cluster", "recover", "--force")[0]
    assert done["lost_brokers"] == [2] and not done["may_lose_metadata"], done
    rejected(a, "drain 2", "--reduce-replicas")
    a.busctl("cluster", "drain", "--reduce-replicas", 2)
    brokers.remove(b, via=a)
    brokers.wait_healthy()
    write(a)
    write(a, "second")
    check_records(brokers, a)


def test_shutdown(brokers):
    """The broker shuts down cleanly."""
    assert brokers.node(1).stop() == 0
