# SPDX-License-Identifier: Apache-2.0
"""Every pattern under moving leaders. On each of three hosts, one long-lived process plays all
roles on one connection; see roles.c. The cases share the cluster and those processes.

    SHMBUS_SEED     selects the random moves (1)
    SHMBUS_ROUNDS   how often each kind of move is repeated at random (0)"""

import os
import random
import re
import subprocess

import cluster
import harness
import pytest
from cluster_load import OFFSETS, call

PROGRAM = harness.BUILD / "tests/system/moves/roles"
SEED = int(os.environ.get("SHMBUS_SEED", 1))
ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 0))
ROUND_ITEMS = 4
SETTINGS = {
    "cluster.auto.rebalance": "false",
    "leader.imbalance.check.interval.ms": 0,
    "offsets.topic.num.partitions": 1,
}

# Which items a role must finish: each host its own ones or all, once; or the hosts together all.
OWN, ALL, SHARED = "own", "all", "shared"
ROLES = {
    "send": OWN,
    "read": ALL,
    "member": SHARED,
    "commit": OWN,
    "audit": ALL,
    "enqueue": OWN,
    "work": SHARED,
    "serve": SHARED,
    "call": OWN,
    "hold": OWN,
    "put": OWN,
    "watch": ALL,
    "count": OWN,
}

# The command that creates each topic. The server creates those of its service.
CREATED = {
    "stream": "topic",
    "ledger": "topic",
    "jobs": "queue",
    "state": "table",
    "locks": "table",
    "counts": "table",
}
USER_TOPICS = [*CREATED, "echo", "echo.replies"]
TOPICS = [*USER_TOPICS, OFFSETS]

pytestmark = pytest.mark.step


class Hosts:
    def __init__(self, brokers):
        self.brokers = brokers
        self.rounds = 0
        self.processes = {}

        for topic, kind in CREATED.items():
            brokers.node(1).busctl(kind, "create", topic, "-r", 3)
        self.wait_metadata(CREATED, lambda row: True, "the topics")

        # Compaction could leave an increment in doubt.
        brokers.node(1).busctl("topic", "alter", "counts", "-cmin.compaction.lag.ms=864000000")

        for broker in brokers:
            command = [PROGRAM, broker.socket, broker.node]
            process = broker.spawn(command, "roles", stdin=subprocess.PIPE)
            process.wait_for_line("^ready$")
            self.processes[broker.node] = process
            self.wait_metadata(TOPICS, lambda row: True, "the topics of the roles")

    # ---- rounds ----

    def items(self, nodes):
        rounds = range(1, self.rounds + 1)
        return {f"{r}-{node}-{i}" for r in rounds for node in nodes for i in range(ROUND_ITEMS)}

    def lagging_roles(self):
        lagging, nodes = [], list(self.processes)
        outputs = {node: process.out() for node, process in self.processes.items()}
        for node, process in self.processes.items():
            assert process.alive(), process.tail()
            for role, kind in ROLES.items():
                output = "".join(outputs.values()) if kind == SHARED else outputs[node]
                finished = re.findall(f"^{role} (.*)\n", output, re.M)
                assert kind == SHARED or len(finished) == len(set(finished)), (role, node, finished)
                if set(finished) != self.items([node] if kind == OWN else nodes):
                    lagging.append(f"{role} on host {node}")
        return lagging

    def run_round(self, meanwhile=lambda: None):
        """Has all roles write enough to roll their logs, and waits until all have caught up."""

        def describe():
            logs = (f"--- host {n}:\n{p.err()[-2000:]}" for n, p in self.processes.items())
            return f"lagging: {self.lagging_roles()}\n" + "".join(logs)

        self.rounds += 1
        for process in self.processes.values():
            os.write(process.popen.stdin.fileno(), b"\n")
        meanwhile()
        harness.until(lambda: not self.lagging_roles(), f"round {self.rounds}", detail=describe)

    def survive(self, move, *arguments):
        """Runs one round during a move, and one after it."""
        print(move.__name__, *arguments)
        self.run_round(lambda: move(*arguments))
        self.run_round()

    # ---- moves ----

    def wait_metadata(self, topics, holds, what):
        """Waits until a condition holds for each of these topics' partitions, on all brokers."""

        def holds_on(broker):
            found = call(broker, "Metadata", 12, Topics=None)["Topics"]
            rows = {topic["Name"]: topic["Partitions"] for topic in found}
            return all(rows.get(topic) and all(map(holds, rows[topic])) for topic in topics)

        self.brokers.until(lambda: all(map(holds_on, self.brokers.running())), what)

    def reassign(self, replicas, topics=None):
        # The cluster keeps three replicas of the coordinators' topic.
        topics = topics or (TOPICS if len(replicas) == 3 else USER_TOPICS)
        partitions = [{"PartitionIndex": 0, "Replicas": replicas}]
        moves = [{"Name": topic, "Partitions": partitions} for topic in topics]
        call(self.brokers.node(1), "AlterPartitionReassignments", 0, Topics=moves)

        def has_moved(row):
            return row["ReplicaNodes"] == replicas and set(row["IsrNodes"]) == set(replicas)

        self.wait_metadata(topics, has_moved, f"the move to {replicas}")

    def elect(self):
        def is_preferred(row):
            if row["LeaderId"] == row["ReplicaNodes"][0]:
                return True
            call(self.brokers.node(1), "ElectLeaders", 2, ElectionType=0, TopicPartitions=None)
            return False

        self.wait_metadata(TOPICS, is_preferred, "the preferred leaders")

    def restart(self, node, how):
        broker = self.brokers.node(node)
        getattr(broker, how)()
        self.brokers.wait_fenced(broker)
        broker.start()
        self.brokers.wait_healthy()


@pytest.fixture(scope="module")
def hosts():
    with cluster.Cluster(3, settings=SETTINGS) as brokers:
        shared = Hosts(brokers)
        shared.reassign([1, 2, 3])
        shared.elect()
        shared.run_round()
        yield shared


def test_restart(hosts):
    """Every role catches up after a restart of the leader."""
    hosts.survive(hosts.restart, 1, "stop")


def test_election(hosts):
    """Every role catches up after the leadership has returned."""
    hosts.survive(hosts.elect)


def test_reassignment(hosts):
    """Every role catches up after the replicas have left the leader's host, and have returned."""
    hosts.survive(hosts.reassign, [2, 3])
    hosts.survive(hosts.reassign, [3, 1, 2])


def test_no_false_alarms(hosts):
    """The brokers have logged neither a planned move nor a request of libbus as a failure."""
    for busd in (busd for broker in hosts.brokers for busd in broker.daemons):
        assert not re.findall(".*(?:has moved to other brokers|GroupId is empty).*", busd.err())


def test_random_moves(hosts):
    """Every role catches up after a crash, and after random moves."""
    hosts.survive(hosts.restart, hosts.brokers.leader("stream").node, "kill")

    chance, nodes = random.Random(SEED), list(hosts.processes)
    for _ in range(ROUNDS):
        hosts.survive(hosts.reassign, chance.sample(nodes, chance.choice([2, 3])))
        hosts.survive(hosts.restart, chance.choice(nodes), chance.choice(["stop", "kill"]))
        hosts.survive(hosts.elect)


def test_counter(hosts):
    """Each increment has taken effect once."""
    total = hosts.brokers.node(1).busctl("table", "add", "counts", "total", 0).stdout
    assert int(total) == len(hosts.items(hosts.processes))


def test_stalls_are_logged(hosts):
    """A role whose leader is missing or unreachable logs that once, and then its recovery."""
    _, second, third = hosts.brokers
    hosts.reassign([3], ["ledger", "jobs"])
    hosts.reassign([2], ["echo", "state"])
    hosts.reassign([2, 1, 3], [OFFSETS])
    hosts.elect()
    hosts.run_round()
    start = len(hosts.processes[1].err())
    attempts = [
        "read ledger-0",
        "take jobs from jobs-0",
        "read state-0",
        "update table state",
        "take jobs from echo-0",
        "reach the coordinator of group member",
        "reach the coordinator of queue jobs",
    ]

    def counts(pattern):
        log = hosts.processes[1].err()[start:]
        return {attempt: log.count(pattern.format(attempt)) for attempt in attempts}

    def wait_logged(pattern):
        harness.until(
            lambda: all(counts(pattern).values()), pattern, detail=lambda: counts(pattern)
        )

    # After the second failure there is no controller, so that broker remains the leader.
    third.stop()
    hosts.wait_metadata(["ledger", "jobs"], lambda row: row["LeaderId"] < 0, "no leader")
    second.kill()
    wait_logged("cannot {}, still retrying")

    second.start()
    third.start()
    wait_logged("can {} again")
    assert counts("cannot {},") == dict.fromkeys(attempts, 1)
    hosts.run_round()
