# SPDX-License-Identifier: Apache-2.0
"""The pytest fixtures of the wire tests, which name this module in `pytest_plugins`. A case with
the marker with_bus() gets a running bus of its own, and a client."""

import harness
import pytest

from . import connection, fixture

TRANSPORTS = ("unix", "tcp")
TCP_SETTINGS = {"listeners": "127.0.0.1:0", "super.users": "User:ANONYMOUS"}


def with_bus(*transports, **settings):
    """Returns a marker that gives `bus` these settings, and runs the case over each of these
    transports. The default is both."""
    buses = [pytest.param((name, settings), id=name) for name in transports or TRANSPORTS]
    return pytest.mark.parametrize("bus", buses, indirect=True)


@pytest.fixture
def bus(request):
    """A running bus, whose `address` belongs to its `transport`. It must restart after the case."""
    transport, settings = request.param
    tcp_settings = TCP_SETTINGS if transport == "tcp" else {}
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, **tcp_settings, **settings}) as new_bus:
        new_bus.start()
        new_bus.transport = transport
        new_bus.address = new_bus.kafka()[0] if tcp_settings else new_bus.socket
        yield new_bus
        new_bus.expect_restart()


@pytest.fixture
def client(bus):
    with fixture.connect(bus) as new_client:
        yield new_client


@pytest.fixture
def own(client):
    """The client, for a case that gets further clients from each_version()."""
    return client


@pytest.fixture(params=TRANSPORTS)
def untested_versions(request, whole_file):
    """A function that returns the versions of some APIs that no earlier case has sent over one
    transport. It returns none if only some cases were selected."""
    return lambda names: connection.missing(names, request.param) if whole_file else []
