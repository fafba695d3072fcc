# SPDX-License-Identifier: Apache-2.0
"""Tests that operators learn which unsupported request a client has sent."""

import kafka_bus
import kafka_wire as wire
import pytest


@pytest.fixture
def broker():
    with kafka_bus.Broker(forbid_disconnects=False) as one:
        yield one


def test_unsupported_request_is_logged(broker):
    """An unsupported request is logged with its name and the client id."""
    for key, version, line in (
        (wire.FETCH, 3, r'Fetch request \(API key 1 version 3\) from client id "test" .* 4 to 18'),
        (38, 1, r'CreateDelegationToken request \(API key 38 version 1\) .* "test" is not supp'),
        (900, 0, r'unknown request \(API key 900 version 0\) from client id "test"'),
    ):
        with wire.Client(broker.bus.kafka()[0]) as client:
            client.send(key, version, b"")
            assert client.closed()
        broker.bus.busd.wait_for_line(line)
