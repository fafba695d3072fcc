# SPDX-License-Identifier: Apache-2.0
"""Tests that clients and operators learn which unsupported feature a client has asked for."""

import kafka_bus
import kafka_wire as wire
import tap

PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
TRANSACTIONAL = """
import sys, confluent_kafka
settings = {"bootstrap.servers": sys.argv[1], "transactional.id": "tx", "client.id": "billing"}
try:
    confluent_kafka.Producer(settings).init_transactions(60)
except confluent_kafka.KafkaException as error:
    print(error.args[0].fatal(), error.args[0].str())
"""


def requests(broker):
    for key, version, line in (
        (wire.FETCH, 3, r'Fetch request \(API key 1 version 3\) from client id "test" .* 4 to 18'),
        (26, 1, r'EndTxn request \(API key 26 version 1\) from client id "test" is not supp'),
        (900, 0, r'unknown request \(API key 900 version 0\) from client id "test"'),
    ):
        with wire.Client(broker.bus.kafka()[0]) as client:
            client.send(key, version, b"")
            assert client.closed()
        broker.bus.busd.wait_for_line(line)


def transactions(broker):
    with wire.Client(broker.bus.kafka()[0]) as client:
        response = client.request(wire.FIND_COORDINATOR, 1, wire.text("tx") + b"\1")
    response.number("i")  # throttle time
    assert (response.number("h"), response.text()) == (35, "transactions are not supported")
    broker.bus.busd.wait_for_line('client id "test": transactions are not supported')


def librdkafka_transactions(broker):
    shown = broker.run(PYTHON, "-c", TRANSACTIONAL, broker.address)
    assert shown.startswith("True") and "transactional" in shown, shown
    assert "not supported by broker" in shown and "authoriz" not in shown, shown
    broker.bus.busd.wait_for_line('client id "billing": transactions are not supported')


with kafka_bus.Broker(forbid_disconnects=False) as one:
    tap.run("an unsupported request is logged with its name and the client id", requests, one)
    tap.run("FindCoordinator says that transactions are not supported", transactions, one)
    TITLE = "librdkafka gives up on transactions at once"
    if one.bus.run(PYTHON, "-c", "import confluent_kafka").returncode == 0:
        tap.run(TITLE, librdkafka_transactions, one)
    else:
        tap.missing_dependency(TITLE, "python3-confluent-kafka")
tap.done()
