# SPDX-License-Identifier: Apache-2.0
"""Kafka clients follow fail-overs between three brokers that have host names and no
advertised.listeners. Each client runs a producer, an exactly-once pipeline that copies its records,
and a group that reads the copies. Each broker is killed, and later stopped."""

import base64
import json
import pathlib
import subprocess
import sys
import tempfile

import cluster
import harness
import pytest
import waiting

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import jobs  # noqa: E402
from wire_client.fixture import expect_equal  # noqa: E402

CLIENTS = ("confluent", "current-librdkafka", "kafkajs")
NODES, PARTITIONS, PORT = (1, 2, 3), 3, 9092
SERVERS = ",".join(f"host-{node}:{PORT + node}" for node in NODES)
# kafkajs uses up its retries on a coordinator that is down.
RETRY = {"retries": 3, "initialRetryTime": 50, "maxRetryTime": 100}
SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "allow.anonymous.remote": "true",
    "offsets.topic.num.partitions": 3,
    "group.min.session.timeout.ms": 1000,
    "leader.imbalance.check.interval.ms": 0,
}


class Application:
    """The three processes of one client."""

    def __init__(self, broker, client):
        self.broker, self.client = broker, client
        self.input, self.output = f"{client}-in", f"{client}-out"
        for topic in self.input, self.output:
            broker.busctl("topic", "create", topic, "-p", PARTITIONS, "-r", 3)
        self.producer = self.start("tick", topic=self.input, partitions=PARTITIONS, pause_ms=100)
        work = {"group": self.output, "topics": [self.output], "session_ms": 3000}
        self.member = self.start("group", auto_commit=True, retry=RETRY, **work)
        self.start_pipeline()

    def start(self, op, **work):
        # The brokers fail in quick succession, so the back-off would grow to ten seconds.
        work["settings"] = {"reconnect.backoff.max.ms": 200, "client.software.name": "renamed"}
        return jobs.start(self.broker, self.client, op, servers=SERVERS, **work)

    def start_pipeline(self):
        work = {"input": self.input, "output": self.output, "partitions": PARTITIONS}
        work.update(group=self.input, id=self.client, name="p", session_ms=3000, timeout_ms=120000)
        self.pipeline = self.start("transform", retry=RETRY, **work)

    def received(self):
        rows = [row for row in map(json.loads, self.member.lines()) if row["event"] == "record"]
        return {int(base64.b64decode(row["value"]).split(b"/")[0]) for row in rows}

    def has_received(self, count):
        """An application of kafkajs has to start again after any error in a transaction."""
        if self.client == "kafkajs" and not self.pipeline.alive():
            self.start_pipeline()
        for process in self.producer, self.pipeline, self.member:
            assert process.alive(), f"{self.client}: {process.tail()}"
        return self.received() >= set(range(count))

    def connections(self, brokers):
        """Returns the producer's connections to these brokers."""
        table = subprocess.check_output(["ss", "-Htnp", "state", "established"], text=True)
        rows = [row.split() for row in table.splitlines() if f"pid={self.producer.pid}," in row]
        ports = tuple(f":{PORT + broker.node}" for broker in brokers)
        return {(row[2], row[3]) for row in rows if row[3].endswith(ports)}

    def committed(self, topic):
        options = ("-e", "-o", "beginning", "-X", "isolation.level=read_committed")
        values = self.broker.busctl("consume", *options, topic).stdout.split()
        return sorted(int(value.split("/")[0]) for value in values)


def wait_progress(applications):
    """Waits until a new record of each partition has passed through each application."""
    goals = {one: len(one.producer.lines()) + 1 + PARTITIONS for one in applications}

    def lagging():
        return [one.client for one, count in goals.items() if not one.has_received(count)]

    try:
        waiting.wait_until(lambda: not lagging(), 2 * harness.TIMEOUT_S, "progress", interval=0.1)
    except TimeoutError as error:
        raise TimeoutError(f"{lagging()} have not resumed") from error
    return goals


def fail_each_broker(brokers):
    applications = [Application(brokers.node(1), client) for client in CLIENTS]
    wait_progress(applications)
    for fail in cluster.Broker.kill, cluster.Broker.stop:
        for victim in brokers:
            healthy = brokers.others(victim)
            before = {one: one.connections(healthy) for one in applications}
            fail(victim)
            counts = wait_progress(applications)
            for one, connections in before.items():
                assert connections <= one.connections(healthy), (one.client, connections)
            victim.start()
            brokers.wait_healthy()
    for one, count in counts.items():
        inputs, outputs = one.committed(one.input), one.committed(one.output)
        expect_equal([n for n in outputs if n < count], [n for n in inputs if n < count])


@pytest.mark.slow
@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="a private /etc/hosts requires root")
@pytest.mark.needs("ss")
def test_follow_fail_overs():
    """Every client resumes, and keeps its other connections."""
    for client in CLIENTS:
        jobs.require(client)
    with tempfile.NamedTemporaryFile("w") as hosts, cluster.Network().entered():
        hosts.writelines(f"127.0.1.{node} host-{node}\n" for node in NODES)
        hosts.flush()
        harness.bind_mount(pathlib.Path(hosts.name), "/etc/hosts")()
        with cluster.Cluster(0, settings=SETTINGS) as brokers:
            for node in NODES:
                own = {"cluster.listener": f"host-{node}:{cluster.PORT + node}"}
                brokers.add({**own, "listeners": f":{PORT + node}"})
            fail_each_broker(brokers)
