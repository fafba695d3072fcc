# SPDX-License-Identifier: Apache-2.0
"""A broker is started from an earlier copy of its files."""

import subprocess

import cluster
import history
import pytest

PRODUCER = ("acks=all", "enable.idempotence=true", "delivery.timeout.ms=600000")
# No broker is fenced, so that only the cases change the metadata.
SETTINGS = {
    "broker.restart.grace.ms": 600000,
    "broker.session.timeout.ms": 20000,
    "cluster.auto.rebalance": "false",
    "leader.imbalance.check.interval.ms": 0,
}


def write(broker, producers):
    producers.append(broker.worker("stream", "t", len(producers) + 1, 50, *PRODUCER))
    assert producers[-1].wait() == 0, producers[-1].tail()


def roll_back_after(broker, change):
    """Copies the data directory and the shared memory, calls `change`, and restores both."""
    with broker.paused():
        paths = [broker.data, *broker.shm_directories()]
        copies = [broker.directory / f"{change.__name__}-{i}" for i in range(len(paths))]
        for path, copy in zip(paths, copies):
            subprocess.run(["cp", "-a", path, copy], check=True)
    change()
    broker.kill()
    # In place, because busd finds its shared memory by the inode of the data directory.
    for path, copy in zip(paths, copies):
        for file in list(path.rglob("*")):
            if file.is_file() and not (copy / file.relative_to(path)).exists():
                file.unlink()
        subprocess.run(["cp", "-aT", copy, path], check=True)


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        shared.node(1).busctl("topic", "create", "t", "-r", 3)
        shared.wait_healthy()
        yield shared


@pytest.fixture(scope="module")
def victim(brokers):
    """The first leader of the topic."""
    return brokers.leader("t")


def test_leader_lacks_records(brokers, victim):
    """A leader that lacks only records gives up its partition."""
    other, producers = brokers.node(victim.node % 3 + 1), []

    def write_more():
        write(other, producers)

    write(other, producers)
    roll_back_after(victim, write_more)
    victim.start()
    victim.busd.wait_for_line("has records that this leader has forgotten")
    brokers.leader("t", other_than=victim)
    brokers.wait_healthy()
    write(other, producers)
    brokers.until(lambda: brokers.partition("t")["end_offset"] == 150, "all to be committed")
    history.expect_valid(producers, victim.read_all("t"), min_acked=150)


def test_broker_lacks_metadata(brokers, victim):
    """A broker that lacks metadata exits, and health says why."""
    other = brokers.node(victim.node % 3 + 1)

    def create_topic():
        victim.busctl("topic", "create", "u", "-r", 3)
        victim.busctl("produce", "u", stdin="x\n")

    roll_back_after(victim, create_topic)
    done = victim.run(*victim.command())
    assert done.returncode == 78 and f"invite --replace {victim.node}" in done.stderr, done
    brokers.until(
        lambda: "was rolled back" in other.busctl("health", check=False).stdout,
        "health to name the cause",
    )
    status = other.busctl("cluster", "status", check=False).stdout
    assert "invite --replace" in status and "start busd" not in status.lower(), status
