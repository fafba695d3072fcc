# SPDX-License-Identifier: Apache-2.0
"""Callers that wait for space in the topic of a service get it in turn."""

import contextlib
import struct

import callers
import cluster
import harness
import kafka_wire
import pytest

pytestmark = callers.pytestmark

BURST = 16  # each request fills a segment, and the topic holds about five
SLACK_MS = 500  # TURN_SLACK_MS
FROM_END = -1

# A request starts with its name and a file, and runs once that file is not locked.
SERVE = """
def handle(request):
    name, path = request.value().split()[:2]
    print(name.decode(), flush=True)
    with open(path) as file:
        fcntl.flock(file, fcntl.LOCK_SH)

with shmbus.Server(NAME) as server:
    print("serving", flush=True)
    server.run(handle, concurrency=1)
"""
# The second request fits into the active segment, and must still wait. The tiny one need not.
CALL_TWICE = """
with shmbus.Requester(NAME, {config}) as service, open({start!r}) as start:
    first = service.submit("first {gate}", timeout=TIMEOUT)
    fcntl.flock(start, fcntl.LOCK_SH)
    second = service.submit("second {gate}".ljust(100000), timeout=TIMEOUT)
    with shmbus.Requester(NAME, {config}) as other:
        tiny = other.submit("tiny {gate}", timeout=TIMEOUT)
        print("submitted", flush=True)
        first.result(), second.result(), tiny.result()
"""
CALL_IN_BURST = """
with shmbus.Requester(NAME, {config}) as service:
    values = (f"{{i}} {gate}".ljust(600000) for i in range({count}))
    for future in [service.submit(value, timeout=TIMEOUT) for value in values]:
        future.result()
"""


def query_leader(client, service):
    """Returns the end offset of the requests, and the longest wait for space in ms."""
    name = service.name.encode()
    body = bytes([0, len(name) + 1]) + name + struct.pack(">iqqb", 0, 1, FROM_END, 0)
    response = client.request(callers.RETAIN_RECORDS, 0, body).raw

    # OtherWaitMs is the only tagged field here, and is left out if it is 0.
    has_wait = response[-7:-4] == bytes([1, 2, 4])
    fields, wait = (response[:-7], response[-4:]) if has_wait else (response[:-1], b"")
    error, _, end_offset, _ = struct.unpack(">hqqq", fields[-26:])
    assert error == 0
    return end_offset, int.from_bytes(wait, "big")


def check_turns(service, users, config, leader, host):
    """Has one caller fill the topic with a burst, and another one call while the first waits."""
    server = service.serve(SERVE)
    gate, start = service.close_gate(), callers.Service(service.bus).close_gate()
    values = {"config": config, "gate": gate.name, "start": start.name, "count": BURST}
    small = service.spawn(users[0], CALL_TWICE.format(**values), host)
    server.wait_for_line("first")
    large = service.spawn(users[1], CALL_IN_BURST.format(**values), host)

    with gate, start, contextlib.closing(kafka_wire.Client(leader.socket)) as client:

        def await_wait(ms):
            harness.until(lambda: query_leader(client, service)[1] > ms, f"a wait of {ms} ms")

        await_wait(2 * SLACK_MS)
        end_offset, _ = query_leader(client, service)
        start.close()
        small.wait_for_line("submitted")
        harness.until(lambda: query_leader(client, service)[0] > end_offset, "the tiny request")
        await_wait(query_leader(client, service)[1] + 2 * SLACK_MS)

    for caller in small, large:
        assert caller.wait() == 0, caller.tail()

    # The request that has waited longest follows the tiny one. The remainder of its burst does not
    # keep the other caller waiting.
    order = server.lines()[1:]
    assert [name for name in order if name.isdigit()] == [str(i) for i in range(BURST)]
    assert order[end_offset] == "tiny", order
    assert end_offset + 1 < order.index("second") < order.index(str(BURST - 1)), order


@pytest.fixture
def service():
    with harness.Bus(settings={"socket.mode": "0666"}) as bus:
        bus.start()
        yield callers.Service(bus)


def test_direct(service):
    """Callers that append directly take turns."""
    service.server = "root"
    check_turns(service, ["root", "root"], {"direct": "require"}, service.bus, service.bus)


def test_other_users(service):
    """Callers of different users, which append via busd, take turns."""
    service.define(callers.BOTH)
    check_turns(service, [callers.WEB, callers.KIOSK], {}, service.bus, service.bus)


def test_other_host():
    """Callers on another host than the leader of the requests take turns."""
    with cluster.Cluster(3, settings={"socket.mode": "0666"}) as brokers:
        service = callers.Service(brokers.node(1))
        service.define(callers.BOTH)
        leader = brokers.node(service.bus.partitions(service.name)[0]["leader"])
        check_turns(service, [callers.WEB, callers.KIOSK], {}, leader, brokers.others(leader)[0])
