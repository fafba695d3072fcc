# SPDX-License-Identifier: Apache-2.0
"""The latest value, and assignments by pattern: in place and fetched. The program is latest.c."""

import cluster
import harness
import pytest

PROGRAM = harness.BUILD / "tests/system/client/latest"


def run(scenario, writer, reader):
    topic = f"{scenario}-{reader.node}"
    done = reader.run(PROGRAM, scenario, topic, writer.socket, reader.socket)
    assert done.returncode == 0, done
    if scenario == "missing_topic":  # the program has no log callback
        (warning,) = done.stderr.splitlines()
        assert warning.startswith("shmbus: ") and f"{topic} does not exist" in warning, done
    elif scenario in ("last_offset", "fast_writer"):  # their records are deleted
        assert all("skipped offsets" in line for line in done.stderr.splitlines()), done
    else:
        assert not done.stderr, done


def test_retention():
    """The latest value stays in memory, or its reader is warned."""
    settings = {"log.retention.ms": 1, "log.retention.check.interval.ms": 100}
    memory = ["-c", "storage.type=memory"]
    kept = {"preset": ["--memory", "4m"], "bounded": [*memory, "-c", "retention.bytes=4m"]}
    expiring = {"disk": [], "unbounded": memory, "own": ["--memory", "4m", "-c", "retention.ms=1"]}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        for topic, options in {**kept, **expiring}.items():
            bus.busctl("topic", "create", topic, *options)
            assert not bus.busctl("consume", "-e", "-l", topic).stderr
            bus.busctl("produce", topic, stdin="value\n")
        for topic in expiring:
            harness.until(lambda: bus.partitions(topic)[0]["start_offset"] == 1, "retention")
            for options in ["-o", "last"], ["-l", "-o", "beginning"]:
                done = bus.busctl("consume", "-e", *options, topic)
                assert not done.stdout and "deleted" in done.stderr, done
        for topic in kept:
            assert bus.busctl("consume", "-e", "-l", topic).stdout == "value\n"


@pytest.fixture(scope="module")
def hosts():
    """Yields the brokers by how they read a partition of the first one."""
    with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
        leader, mirroring = brokers
        yield {"local": leader, "mirroring": mirroring, "remote": brokers.add({"mirrors.max": 0})}


def test_in_place(hosts):
    """A poll skips the backlog in place."""
    run("in_place", hosts["local"], hosts["local"])


def test_no_mirror(hosts):
    """A consumer of the newest record fetches it, even where it could have a mirror."""
    run("fetched", hosts["local"], hosts["mirroring"])


def test_fetched(hosts):
    """A poll skips the backlog of a leader."""
    run("fetched", hosts["local"], hosts["remote"])


@pytest.mark.parametrize("where", ["local", "remote"])
def test_fast_writer(hosts, where):
    """A fast {where} writer starves no poll."""
    run("fast_writer", hosts["local"], hosts[where])


@pytest.mark.parametrize("where", ["local", "remote"])
def test_last_offset(hosts, where):
    """The last offset of a {where} partition."""
    run("last_offset", hosts["local"], hosts[where])


@pytest.mark.parametrize("where", ["local", "remote"])
def test_patterns(hosts, where):
    """A pattern follows {where} topics."""
    run("patterns", hosts["local"], hosts[where])


def test_missing_topic(hosts):
    """A consumer waits for a missing topic."""
    run("missing_topic", hosts["local"], hosts["local"])


def test_busctl(hosts):
    """busctl consume --latest and --wait."""
    bus = hosts["local"]
    waiting = bus.spawn(
        [bus.program("busctl"), "--socket", bus.socket, "consume", "-w", "-c", 1, "a.b"], "consume"
    )
    bus.busctl("topic", "create", "a-b", "a.b", "-p", 2)
    bus.busctl("produce", "a-b", stdin="other\n")
    bus.busctl("produce", "-p", 0, "a.b", stdin="1\n2\n3\n")
    assert waiting.wait() == 0 and waiting.out() == "1\n", waiting.tail()
    bus.busctl("produce", "-p", 1, "a.b", stdin="4\n5\n")
    for options in (["-l"], ["-o", "last"], ["-l", "-o", "beginning"]):
        assert sorted(bus.busctl("consume", "-e", *options, "a.b").stdout.split()) == ["3", "5"]
    harness.expect_failure(bus.busctl("consume", "-l", "-o", "0:2", "a.b", check=False), 2, "range")
