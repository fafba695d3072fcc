# SPDX-License-Identifier: Apache-2.0
"""Third-party Kafka clients commit and abort transactions, and they and libbus then read
exactly the committed records. kafka-python has no transactions."""

import base64
import json

import pytest
import txn_checker

import jobs
import kafka_bus
from wire_client import connection, txn
from wire_client.fixture import expect_equal

CLIENTS = ("confluent", "current-librdkafka", "kafkajs", "node-rdkafka", "platformatic")
TOPIC, PARTITIONS = "t", (0, 1)
COMMITS = (True, False, False, True, False, True)

# The readers check what the writers have stored.
pytestmark = pytest.mark.step


def run_job(broker, client, op, **work):
    process = jobs.start(broker.bus, client, op, servers=broker.address, topic=TOPIC, **work)
    assert process.wait() == 0, process.tail()
    return [json.loads(line) for line in process.lines()]


def read_log(broker, partition):
    with connection.Client(broker.bus.socket) as client:
        return txn.stable_log(client, TOPIC, partition)


def committed(broker):
    """Returns the partition, offset and value of each committed record, as sorted lines."""
    logs = {p: txn_checker.committed(read_log(broker, p)) for p in PARTITIONS}
    return sorted(f"{p} {record.offset} {record.value}" for p in logs for record in logs[p])


@pytest.fixture(scope="module")
def broker():
    with kafka_bus.Broker() as shared:
        shared.bus.busctl("topic", "create", TOPIC, "-p", len(PARTITIONS))
        yield shared


@pytest.mark.parametrize("client", CLIENTS)
def test_writes(broker, client):
    """{client} commits and aborts.

    All clients use the same transactional id, so each succeeds another."""
    transactions, expected = [], []
    for number, commits in enumerate(COMMITS):
        value = f"{client}-{number}"
        encoded = base64.b64encode(value.encode()).decode()
        records = [{"partition": partition, "value": encoded} for partition in PARTITIONS * 2]
        transactions.append({"records": records, "commits": commits})
        expected += [value, value, txn_checker.COMMIT if commits else txn_checker.ABORT]
    run_job(broker, client, "transact", id="shared", transactions=transactions)
    for partition in PARTITIONS:
        expect_equal([e.value for e in read_log(broker, partition)[-len(expected) :]], expected)


@pytest.mark.needs("kcat")
def test_kcat(broker):
    """kcat commits, and reads what libbus reads."""
    command = ("kcat", "-q", "-b", broker.address, "-t", TOPIC)
    for partition in PARTITIONS:
        broker.run(*command, "-P", "-p", partition, "-m", 60, "-Xtransactional.id=k", stdin="k\n")
        expect_equal([e.value for e in read_log(broker, partition)[-2:]], ["k", txn_checker.COMMIT])
    options = ("-e", "-X", "isolation.level=read_committed", "-f", "%p %o %s\\n")
    local = broker.bus.busctl("consume", *options, TOPIC).stdout
    for output in (broker.run(*command, "-C", *options), local):
        expect_equal(sorted(output.splitlines()), committed(broker))


@pytest.mark.parametrize("client", CLIENTS)
def test_reads(broker, client):
    """{client} reads only committed records."""
    jobs.require(client)
    expected = committed(broker)
    rows = run_job(broker, client, "consume", partitions=PARTITIONS, count=len(expected))
    values = [base64.b64decode(row["value"]).decode() for row in rows]
    found = [f"{row['partition']} {row['offset']} {value}" for row, value in zip(rows, values)]
    expect_equal(sorted(found), expected)
