# SPDX-License-Identifier: Apache-2.0
"""This version opens what a cluster of each release has left in data/cluster: the directories of
its three brokers, a backup, and the saved position of a consumer.

With SHMBUS_ARCHIVE=FILE, the case test_write_archive writes the archive of this version. Never
replace the archive of a release, and keep the checks true for all of them."""

import os
import shutil
import sys

import cluster
import harness
import pytest
import release_sample
import tutorial

ARCHIVES = release_sample.DIRECTORY / "cluster"
NAMES = sorted(path.name for path in ARCHIVES.glob("*.tar.xz"))
each_release = pytest.mark.parametrize("name", NAMES)
pytestmark = [pytest.mark.root, pytest.mark.needs("ip"), *tutorial.NEEDS]

# The addresses are stored, so each broker has a host of its own.
CLUSTER = {"hosts": True, "settings": {"offsets.topic.num.partitions": 1}}

# Restores the position in the argument, if there is one. Prints a record, and the position then.
READ_ONE = """
import shmbus, sys
events = shmbus.TopicPartition("events", 0)
with shmbus.Consumer() as consumer:
    consumer.assign([events])
    if sys.argv[1:]:
        consumer.restore_position(events, sys.argv[1])
    print(consumer.poll().value().decode(), consumer.save_position(events))
"""


def read_one(bus, env, *position):
    env = {**env, "BUS_SOCKET": str(bus.socket), "PYTHONPATH": f"{harness.BUILD}/bindings/python"}
    done = bus.run(sys.executable, "-c", READ_ONE, *position, env=env)
    assert done.returncode == 0, done
    return done.stdout.split()


def test_write_archive(tmp_path):
    """Writes the archive of this version."""
    with cluster.Cluster(0, **CLUSTER) as brokers:
        for _ in range(3):
            broker = brokers.add(wait=False, preexec=harness.fake_reboot(tmp_path))
        brokers.wait_healthy()

        broker = brokers.node(1)
        broker.busctl("topic", "create", "events", "-r", 3)
        broker.busctl("produce", "events", stdin="a\nb\nc\n")
        broker.busctl("consume", "-G", "billing", "-c", 2, "events")
        broker.busctl("user", "add", "anna", stdin="a long secret\n")
        release_sample.add_jobs_and_table(broker)

        (tmp_path / "position").write_text(read_one(broker, broker.environment())[1])
        broker.busctl("backup", tmp_path / "backup")

        for broker in reversed(list(brokers)):
            assert broker.stop() == 0, broker.busd.tail()
            broker.remove_shared_memory()
            shutil.move(broker.data, tmp_path / f"broker{broker.node}")

    members = "backup", "position", "broker1", "broker2", "broker3"
    release_sample.pack(os.environ["SHMBUS_ARCHIVE"], tmp_path, *members)


test_write_archive.__test__ = "SHMBUS_ARCHIVE" in os.environ  # it is collected only on request


def expect_contents(bus, env):
    def words(*arguments, stdin=None):
        return bus.busctl(*arguments, stdin=stdin, env=env).stdout.split()

    words("produce", "events", stdin="new\n")
    assert words("consume", "-c", 4, "events") == ["a", "b", "c", "new"]
    assert words("consume", "-G", "billing", "-c", 1, "events") == ["c"]
    assert "anna" in words("user", "list")
    release_sample.expect_jobs_and_table(bus, env)


def test_has_archives():
    """There is an archive for each release."""
    releases = sorted(path.name for path in release_sample.DIRECTORY.glob("*.tar.xz"))
    assert NAMES == releases != []


@each_release
def test_opens_cluster(name, tmp_path):
    """Three brokers open the directories in {name}, and a consumer its saved position."""
    release_sample.unpack(ARCHIVES / name, tmp_path)
    made_s = (tmp_path / "broker1/format").stat().st_mtime

    with cluster.Cluster(0, **CLUSTER) as brokers:
        for _ in range(3):
            broker = brokers.prepare()
            shutil.move(tmp_path / f"broker{broker.node}", broker.data)
            env = release_sample.environment(broker, made_s)
            broker.launch(env=env)
        for broker in brokers:
            broker.busd.wait_for_line("ready in")
        brokers.wait_healthy()

        expect_contents(broker, env)
        assert read_one(broker, env, (tmp_path / "position").read_text())[0] == "b"

        assert broker.json("cluster", "upgrade", env=env) == [{"metadata_version": 2}]
        release_sample.expect_higher_epoch(list(brokers), "events", env)
        assert "corrupt" not in brokers.logs(), brokers.logs()


@each_release
def test_restores_backup(name, tmp_path):
    """The backup in {name} is restored."""
    release_sample.unpack(ARCHIVES / name, tmp_path)

    with harness.Bus() as bus:
        env = release_sample.environment(bus, (tmp_path / "broker1/format").stat().st_mtime)
        bus.busctl("restore", tmp_path / "backup", bus.data, env=env)
        bus.start(env=env)
        expect_contents(bus, env)
        release_sample.expect_higher_epoch([bus], "events", env)
