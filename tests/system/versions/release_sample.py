# SPDX-License-Identifier: Apache-2.0
"""What the stored samples of a release have in common."""

import struct
import subprocess
import time

import harness

DIRECTORY = harness.SOURCE / "tests/system/versions/data"

# A sample is opened at this age, so that nothing in it ever expires.
AGE_S = 120


def pack(path, directory, *members):
    options = "--numeric-owner", "--sort=name", "--sparse"
    subprocess.run(["tar", "-C", directory, *options, "-cJf", path, *members], check=True)


def unpack(path, directory):
    subprocess.run(["tar", "-C", directory, "--no-same-owner", "-xf", path], check=True)


def environment(bus, made_s=None):
    """Returns an environment whose clocks show AGE_S after the data directory was made."""
    clock, made_s = bus.directory / "clock", made_s or (bus.data / "format").stat().st_mtime
    clock.write_bytes(struct.pack("=q", int(made_s + AGE_S - time.time())))
    env = bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
    env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
    return env


def add_jobs_and_table(bus):
    """Schedules three jobs, of which only one is to run when the sample is opened."""
    due_s = int((bus.data / "format").stat().st_mtime) + AGE_S // 2
    bus.busctl("queue", "create", "mail")
    cancelled = bus.busctl("produce", "--at", due_s - 1, "mail", stdin="cancelled\n").stdout
    bus.busctl("queue", "cancel", "mail", cancelled.strip())
    bus.busctl("produce", "--at", due_s, "mail", stdin="due\n")
    bus.busctl("produce", "--delay", "300d", "mail", stdin="pending\n")

    bus.busctl("table", "create", "--ttl", "30d", "robots")
    for key, value in ("arm", "busy"), ("cart", "gone"), ("arm", "idle"):
        bus.busctl("table", "put", "robots", key, value)
    bus.busctl("table", "delete", "robots", "cart")


def expect_jobs_and_table(bus, env):
    def rows(*arguments):
        return bus.json(*arguments, env=env)

    def scheduled():
        return [row["value"] for row in rows("queue", "jobs", "--state", "scheduled", "mail")]

    harness.until(lambda: scheduled() == ["pending"], "the due job to move", detail=scheduled)
    assert [row["value"] for row in rows("consume", "-e", "mail")] == ["due"]
    assert [(row["key"], row["value"]) for row in rows("table", "list", "robots")] == [
        ("arm", "idle")
    ]


def expect_higher_epoch(brokers, topic, env):
    """Deletes a topic and creates it again. Each broker must then report a higher leader epoch."""

    def describe(broker):
        (row,) = broker.json("topic", "describe", topic, env=env)
        return row["partitions"][0]["leader_epoch"]

    old = max(map(describe, brokers))
    assert old > 0
    brokers[0].busctl("topic", "delete", "--yes", topic, env=env)
    brokers[0].busctl("topic", "create", topic, env=env)
    for broker in brokers:
        broker.busctl("produce", topic, stdin="again\n", env=env)
        assert describe(broker) > old
