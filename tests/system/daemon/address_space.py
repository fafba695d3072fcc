# SPDX-License-Identifier: Apache-2.0
"""A host with little address space, such as a Raspberry Pi. RLIMIT_AS imitates its kernel, scaled
down from 512 GiB for 2,000 partitions."""

import resource

import cluster
import harness
import pytest

pytestmark = pytest.mark.unsanitized("a sanitizer reserves terabytes of address space")

MIB = 1 << 20
PARTITIONS = 32
SPACE_BYTES = (512 << 30) * PARTITIONS // 2000


def small_host():
    resource.setrlimit(resource.RLIMIT_AS, (SPACE_BYTES, resource.RLIM_INFINITY))


def write_all(bus, preexec=None):
    """Writes to each partition of t, from one process."""
    lines = "".join(f"{key}:x\n" for key in range(20 * PARTITIONS))
    bus.busctl("produce", "-k", ":", "t", stdin=lines, preexec=preexec)


def count(bus, topic="t", preexec=small_host):
    return len(bus.busctl("consume", "-e", topic, preexec=preexec).stdout.splitlines())


def send_large(bus, topic):
    """Sends a record that exceeds the host's limit on segments."""
    bus.busctl("produce", topic, stdin="x" * (33 * MIB) + "\n")


@pytest.mark.parametrize("keeps_memory", [True, False])
def test_existing_logs(keeps_memory):
    """Logs with large segments fit after a restart, with keeps_memory={keeps_memory}."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        write_all(bus)
        bus.kill()
        if not keeps_memory:
            bus.remove_shared_memory()

        bus.start(preexec=small_host)
        write_all(bus, small_host)
        assert count(bus) == 40 * PARTITIONS
        assert "cannot map" not in bus.busd.err()


def test_large_record():
    """A record of max.message.bytes fits, also just after that is raised."""
    with harness.Bus() as bus:
        bus.start(preexec=small_host)
        bus.busctl("topic", "create", "t", "-p", 1)
        bus.busctl("produce", "t", stdin="small\n")
        bus.busctl("topic", "alter", "t", "-c", "max.message.bytes=34m")
        send_large(bus, "t")
        assert count(bus) == 2


def test_follower():
    """A small host follows a leader that has larger segments."""
    with cluster.Cluster(1, settings={"log.segment.bytes": 1 << 30}) as brokers:
        large, small = brokers.node(1), brokers.add(preexec=small_host)
        large.busctl("topic", "create", "t", "-p", PARTITIONS, "-r", 2)
        write_all(large)

        # Until the small host adds its replica, the topic no longer allows such a record.
        large.busctl("topic", "create", "big", "-p", 1, "-r", 1, "-c", "max.message.bytes=34m")
        send_large(large, "big")
        large.busctl("topic", "alter", "big", "-c", "max.message.bytes=1m")
        large.busctl("topic", "alter", "big", "-r", 2)

        brokers.wait_healthy()
        assert count(small) == 20 * PARTITIONS and count(small, "big") == 1
        assert "cannot map" not in small.busd.err()


def test_exhausted():
    """Health names a log that busd cannot map, and the remedy."""
    with harness.Bus() as bus:
        bus.start(preexec=small_host)
        bus.busctl("topic", "create", "t", "-p", PARTITIONS, "-c", "max.message.bytes=1g")

        def write(partition):
            options = "-X", "direct=never", "-X", "delivery.timeout.ms=1000"
            return bus.busctl("produce", *options, "-p", partition, "t", stdin="x\n", check=False)

        failed = next(p for p in range(PARTITIONS) if write(p).returncode != 0)
        bus.wait_problem("log_open", text=f"t-{failed}")
        assert "segment.bytes and max.message.bytes" in bus.busctl("health", check=False).stdout

        # Near the limit, mappings fail and succeed in turn. A success does not end the problem.
        resource.prlimit(bus.busd.popen.pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY,) * 2)
        bus.busctl("produce", "-X", "direct=never", "-p", failed, "t", stdin="x\n")
        assert f"t-{failed}" in bus.busctl("health", check=False).stdout

        bus.busctl("topic", "alter", "t", "-c", "segment.bytes=32m")
        assert bus.stop() == 0
        bus.start(preexec=small_host)
        assert all(write(p).returncode == 0 for p in range(failed + 1))
        bus.wait_problem("log_open", present=False)
