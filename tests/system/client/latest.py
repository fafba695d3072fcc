# SPDX-License-Identifier: Apache-2.0
"""The latest value, and assignments by pattern: in place, from a mirror and fetched. The program
is latest.c."""

import cluster
import harness
import tap

PROGRAM = harness.BUILD / "tests/system/client/latest"


def run(scenario, writer, reader):
    topic = f"{scenario}-{reader.node}"
    done = reader.run(PROGRAM, scenario, topic, writer.socket, reader.socket)
    assert done.returncode == 0 and not done.stderr, done


def busctl(bus):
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


with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
    leader, mirroring = brokers
    fetching = brokers.add({"mirrors.max": 0})
    tap.run("a poll skips the backlog in place", run, "in_place", leader, leader)
    tap.run("a poll skips the backlog in a mirror", run, "in_place", leader, mirroring)
    tap.run("a poll skips the backlog of a leader", run, "fetched", leader, fetching)
    for where, broker in ("local", leader), ("remote", fetching):
        tap.run(f"a fast {where} writer starves no poll", run, "fast_writer", leader, broker)
        tap.run(f"the last offset of a {where} partition", run, "last_offset", leader, broker)
        tap.run(f"a pattern follows {where} topics", run, "patterns", leader, broker)
    tap.run("a consumer waits for a missing topic", run, "missing_topic", leader, leader)
    tap.run("busctl consume --latest and --wait", busctl, leader)
tap.done()
