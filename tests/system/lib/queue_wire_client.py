# SPDX-License-Identifier: Apache-2.0
"""The Kafka clients of fault/queue_faults.py, which behave like those of queue_client.c.

Usage: queue_wire_client.py submit|work HOST:PORT[,HOST:PORT]... TOPIC

After any error, a client closes its connections and starts again from the metadata."""

import contextlib
import itertools
import math
import os
import pathlib
import random
import signal
import sys
import time

import queue_checker
from waiting import wait_until

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "interop"))
from wire_client import batches, connection, fixture, share  # noqa: E402

ROLE, SERVERS, TOPIC = sys.argv[1:]
RETRY_S, WAIT_MS, HEARTBEAT_S, BACKLOG_MAX = 0.05, 50, 0.5, 8
numbers = itertools.count()


class Failed(Exception):
    """A broker has returned an error."""


def checked(response):
    if response["ErrorCode"]:
        raise Failed(response)
    return response


def report(event, *fields, at=None):
    sys.stdout.write(" ".join(map(str, (event, at or time.monotonic(), *fields))) + "\n")
    sys.stdout.flush()


class Route:
    """A connection to the coordinator, and one to the leader of each partition."""

    def __init__(self, cleanup):
        self.cleanup = cleanup
        host, port = random.choice(SERVERS.split(",")).split(":")
        first = self.connect({"Host": host, "Port": int(port)})

        metadata = first.call("Metadata", 12, Topics=[{"Name": TOPIC}])
        nodes = {node["NodeId"]: node for node in metadata["Brokers"]}
        topic = checked(metadata["Topics"][0])
        if any(row["LeaderId"] not in nodes for row in topic["Partitions"]):
            raise Failed(metadata)

        self.coordinator = self.connect(checked(first.call("FindCoordinator", 3, Key=TOPIC)))
        self.topic_id = topic["TopicId"]
        self.leaders = [self.connect(nodes[row["LeaderId"]]) for row in topic["Partitions"]]

    def connect(self, node):
        return self.cleanup.enter_context(connection.Client((node["Host"], node["Port"])))


def backlog(route, partition):
    groups = [{"GroupId": TOPIC, "Topics": [{"TopicName": TOPIC, "Partitions": [partition]}]}]
    (group,) = route.coordinator.call("DescribeShareGroupOffsets", 1, Groups=groups)["Groups"]
    return checked(group)["Topics"][0]["Partitions"][0]["Lag"]


def submit(route):
    """A fault may lose the jobs with acks=1, and other jobs then get their offsets."""
    for partition, leader in itertools.cycle(enumerate(route.leaders)):
        # Without this limit, a slow machine would not drain the queue in time.
        wait_until(lambda: backlog(route, partition) <= BACKLOG_MAX, math.inf, interval=RETRY_S)

        kinds = random.choices("aorp", (12, 3, 1, 1), k=random.choice((1, 1, 3, 10)))
        jobs = [f"{kind}{next(numbers)}" for kind in kinds]
        records = [(int(time.time() * 1000), None, job.encode(), []) for job in jobs]
        batch = batches.build(records, random.choice((batches.NONE, batches.GZIP)))

        acks = random.choice((1, 1, -1))
        report("submit", *jobs)
        checked(fixture.produce(leader, TOPIC, batch, partition=partition, acks=acks))
        if acks == -1:
            report("committed", *jobs)


def take_and_answer(session, partition):
    options = {"MaxWaitMs": WAIT_MS, "ShareAcquireMode": random.randrange(2)}
    rows = share.rows(checked(session.fetch(random.randint(1, 5), **options)))

    acks = []
    for offset, value, count in (d for row in rows for d in share.deliveries(checked(row))):
        report("take", value.decode(), partition, offset, count)
        acks.append(share.batch(offset, offset, queue_checker.answer(value.decode(), count)))
    if not acks:
        return

    if signal.sigtimedwait([signal.SIGUSR1], 0):
        os.kill(os.getpid(), signal.SIGSTOP)

    answered, event = time.monotonic(), "failed"
    try:
        checked(share.rows(checked(session.acknowledge(*acks, partition=partition)))[0])
        event = "confirmed"
    finally:
        report(event, at=answered)


def work(route):
    sessions = [
        share.Worker(leader, TOPIC, route.topic_id, [partition], version=random.choice((1, 2)))
        for partition, leader in enumerate(route.leaders)
    ]

    epoch, heartbeat_due = share.OPEN, 0.0
    for partition, session in itertools.cycle(enumerate(sessions)):
        if time.monotonic() >= heartbeat_due:
            response = share.heartbeat(route.coordinator, TOPIC, str(os.getpid()), epoch, [TOPIC])
            epoch, heartbeat_due = checked(response)["MemberEpoch"], time.monotonic() + HEARTBEAT_S
        take_and_answer(session, partition)


def run_until_error():
    try:
        with contextlib.ExitStack() as stack:
            {"submit": submit, "work": work}[ROLE](Route(stack))
    except (Failed, OSError, connection.Closed) as error:
        print(f"{time.monotonic():f} {error!r}", file=sys.stderr, flush=True)


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
wait_until(run_until_error, math.inf, interval=RETRY_S)  # the test has the deadlines
