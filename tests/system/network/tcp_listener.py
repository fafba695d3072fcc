# SPDX-License-Identifier: Apache-2.0
"""Tests the TCP listener: its addresses, valid and invalid frames, clients that are slow, idle,
half-closed or disconnected, and what busd logs and advertises.

These tests use hand-made frames. Real clients are tested in tests/interop."""

import contextlib
import fcntl
import os
import pathlib
import re
import resource
import select
import socket
import struct
import subprocess
import time

import certificates
import harness
import kafka_wire as wire
import pytest

LOCAL = {"listeners": "127.0.0.1:0,[::1]:0", **harness.SMALL_SEGMENTS}
FRAME_MAX = 64 << 20
CONFIGURATION = 78
OFFSET_COMMIT, HEARTBEAT = 8, 12
SIOCDIFADDR = 0x8936
IDLE_CLIENTS = 1000
IDLE_BYTES_MAX = 32 << 10
SEND_CHUNK_BYTES, VERIFY_CHUNK_BYTES = 1 << 20, 2 << 20
BATCHES, BATCH_RECORDS = 32, 1000
VALUE = b"any bytes" * 88
SLOW_BYTES_PER_S = 1000
# A segment size that exceeds the socket buffers.
LARGE = {"log.segment.bytes": 64 << 20}


@contextlib.contextmanager
def running_bus(**settings):
    with harness.Bus(settings={**LOCAL, **settings}) as bus:
        bus.start()
        yield bus
        bus.expect_restart()


def client(bus, index=0):
    return wire.Client(bus.kafka()[index])


def expect_served(bus, index=0):
    with client(bus, index) as c:
        assert 18 in c.api_versions()


def expect_startup_error(*words, **settings):
    """Asserts that busd does not start with these settings, and that its error contains all
    `words`."""
    with harness.Bus(settings=settings) as bus:
        busd = bus.launch()
        assert busd.wait() == CONFIGURATION, busd.tail()
        missing = [word for word in words if word not in busd.err()]
        assert not missing, (missing, busd.err())


def wait_for_log(bus, *words):
    """Waits for a line in the busd log that contains all `words`."""
    bus.busd.until(
        lambda p: any(all(word in line for word in words) for line in p.err().splitlines()),
        f"a line with {words}",
    )


# ---- listener addresses -------------------------------------------------------------------------


def test_listens():
    """busd listens on IPv4 and IPv6 and logs its ports."""
    with running_bus() as bus:
        (v4, p4), (v6, p6) = bus.kafka()
        assert (v4, v6) == ("127.0.0.1", "::1") and p4 > 0 and p6 > 0
        wait_for_log(bus, "listening for Kafka clients on", f"127.0.0.1:{p4}", f"[::1]:{p6}")
        expect_served(bus, 0)
        expect_served(bus, 1)


def private_network_v4():
    """Like harness.private_network(), but without the IPv6 loopback address."""
    harness.private_network()
    with socket.socket(socket.AF_INET6) as control:
        loopback = struct.pack("16sIi", socket.inet_pton(socket.AF_INET6, "::1"), 128, 1)
        fcntl.ioctl(control, SIOCDIFADDR, loopback)


def needs_network():
    if (
        subprocess.run(["unshare", "--net", "true"], check=False, capture_output=True).returncode
        != 0
    ):
        pytest.skip("cannot create a network namespace")


def test_listens_by_default():
    """The default is port 9092 on both loopback addresses."""
    needs_network()
    with harness.Bus(settings={"listeners": None}) as bus:
        bus.start(preexec=harness.private_network)
        assert bus.kafka() == [("127.0.0.1", 9092), ("::1", 9092)], bus.busd.tail()
        assert bus.stop() == 0, bus.busd.tail()


def test_listens_without_v6():
    """Without IPv6, the default falls back to IPv4 silently.

    A missing address is logged only if it was configured explicitly."""
    needs_network()
    for listeners, warnings in (None, 0), ("127.0.0.1:9092,[::1]:9092", 1):
        with harness.Bus(settings={"listeners": listeners}) as bus:
            bus.start(preexec=private_network_v4)
            assert bus.kafka() == [("127.0.0.1", 9092)], bus.busd.tail()
            assert bus.busd.err().count("cannot listen") == warnings, bus.busd.tail()
            assert bus.stop() == 0, bus.busd.tail()


def test_port_taken():
    """A port in use disables only that listener."""
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        with running_bus(listeners=f"127.0.0.1:{port},[::1]:0") as bus:
            wait_for_log(bus, " WARNING ", f"127.0.0.1:{port}", "set listeners")
            bus.busctl("topic", "create", "t")
            assert [host for host, _ in bus.kafka()] == ["::1"]
            expect_served(bus)


def test_no_listeners():
    """An empty listener list disables TCP."""
    with running_bus(listeners="") as bus:
        assert bus.kafka() == []
        assert not re.search("Kafka clients", bus.busd.err())
        bus.busctl("topic", "create", "t")


def test_requires_authentication():
    """Remote clients must authenticate."""
    expect_startup_error(
        "0.0.0.0:0", "unauthenticated", "allow.anonymous.remote=true", listeners="0.0.0.0:0"
    )
    expect_startup_error("unauthenticated", listeners=":0")
    expect_startup_error("TLS", listeners="SSL://127.0.0.1:0")
    with running_bus(**{"listeners": "0.0.0.0:0", "allow.anonymous.remote": "true"}) as bus:
        with wire.Client(("127.0.0.1", bus.kafka()[0][1])) as c:
            assert c.brokers() == [(1, "127.0.0.1", bus.kafka()[0][1])]
    with running_bus(listeners="SASL_PLAINTEXT://0.0.0.0:0") as bus:
        with wire.Client(("127.0.0.1", bus.kafka()[0][1])) as c:
            assert 18 in c.api_versions()
            c.send(wire.METADATA, 1, struct.pack(">i", -1))
            assert c.closed()
            wait_for_log(bus, c.name(), "Metadata request before authentication")


def commit_request(group):
    body = wire.text(group) + struct.pack(">i", -1) + wire.text("") + struct.pack(">qi", -1, 1)
    return OFFSET_COMMIT, 2, body + wire.text("t") + struct.pack(">iiq", 1, 0, 0) + wire.text("")


def test_serves_closed_client():
    """Requests that were sent just before a close are served.

    Requests are handled although the client has left and can no longer get the responses."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        small, large = wire.batch([b"one"]), wire.batch([bytes(40000)])
        produce = [(wire.PRODUCE, 3, wire.produce("t", small, acks=acks)) for acks in (0, 1, -1)]
        mixed = [(wire.API_VERSIONS, 0, b""), (wire.PRODUCE, 3, wire.produce("t", large))]
        mixed += [(wire.API_VERSIONS, 0, b""), *produce * 20]
        expected = 0
        for address in bus.kafka()[0], bus.socket:
            for leave in wire.Client.close, wire.Client.reset:
                for requests in produce[:1], mixed:
                    with bus.paused():
                        c = wire.Client(address)
                        c.socket.sendall(b"".join(c.frame(*request) for request in requests))
                        leave(c)
                    expected += sum(request[0] == wire.PRODUCE for request in requests)
                    harness.until(
                        lambda: bus.partitions("t")[0]["end_offset"] == expected,
                        f"{len(requests)} requests to {address} before {leave.__name__}",
                    )
        harness.until(lambda: bus.json("status")[0]["connections"] == 1, "the connections to close")


def test_serves_closed_client_after_parking():
    """A close drops no request after a parked one.

    A parked commit completes and a long poll is cancelled. Neither drops the later requests."""
    with running_bus() as bus:
        for topic in "t", "empty":
            bus.busctl("topic", "create", topic)
        poll = wire.FETCH, 4, wire.fetch("empty", 0, 3600000)
        produce = wire.PRODUCE, 3, wire.produce("t", wire.batch([b"one"]), acks=0)
        groups = []
        for address in bus.kafka()[0], bus.socket:
            for leave in wire.Client.close, wire.Client.reset:
                for polls in [], [poll, poll]:
                    groups += [f"g{len(groups)}", f"h{len(groups)}"]
                    first, second = map(commit_request, groups[-2:])
                    requests = [first, *polls, second, produce, *polls]
                    with bus.paused():
                        c = wire.Client(address)
                        c.socket.sendall(b"".join(c.frame(*request) for request in requests))
                        leave(c)
                    harness.until(
                        lambda: bus.partitions("t")[0]["end_offset"] == len(groups) // 2,
                        f"{len(requests)} requests to {address} before {leave.__name__}",
                    )
        assert {row["group"] for row in bus.json("group", "list")} == set(groups)
        harness.until(lambda: connections(bus) == 1, "the connections to close")


def test_rejects_invalid_listeners():
    """Invalid listeners are rejected."""
    for listeners, word in (
        ("127.0.0.1", "port is missing or not in the range"),
        ("127.0.0.1:70000", "port is missing or not in the range"),
        ("HTTP://127.0.0.1:1", "protocol"),
        ("127.0.0.1:0,a b:1", "a b"),
    ):
        expect_startup_error("listeners", word, listeners=listeners)
    expect_startup_error(
        "advertised.listeners", **{"listeners": "127.0.0.1:0", "advertised.listeners": "a:1,b:2"}
    )


def test_advertises():
    """Clients get the advertised address of their listener."""
    with running_bus(**{"advertised.listeners": "bus.example:1234"}) as bus:
        for index, (host, port) in enumerate([("bus.example", 1234), bus.kafka()[1]]):
            with client(bus, index) as c:
                assert c.brokers() == [(1, host, port)]
                assert c.coordinator("g") == (1, host, port)
                assert c.described_brokers() == [(1, host, port)]


# ---- frames -------------------------------------------------------------------------------------


def test_responds_in_order():
    """Responses are sent in request order.

    A parked Fetch delays the requests after it, so responses keep their order."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        with client(bus) as c:
            frames = [c.frame(wire.API_VERSIONS, 0, b"", i) for i in range(50)]
            frames.append(c.frame(wire.FETCH, 4, wire.fetch("t", 0, 60000), 50))
            frames += [c.frame(wire.API_VERSIONS, 0, b"", i) for i in range(51, 100)]
            c.socket.sendall(b"".join(frames))
            assert [c.receive().correlation for _ in range(50)] == list(range(50))
            bus.busctl("produce", "t", stdin="one\n")
            responses = [c.receive() for _ in range(50)]
            assert [a.correlation for a in responses] == list(range(50, 100))
            assert b"one" in responses[0].raw


def test_closes_on_unsupported_request():
    """An unsupported request closes the connection after the earlier responses."""
    with running_bus() as bus:
        for key, version in ((999, 0), (wire.METADATA, 99), (1004, 0), (-1, 0), (wire.FETCH, 3)):
            with client(bus) as c:
                before = [c.frame(wire.API_VERSIONS, 0, b"", i) for i in range(5)]
                c.socket.sendall(b"".join(before) + c.frame(key, version, b"\0" * 8, 9))
                assert [c.receive().correlation for _ in range(5)] == list(range(5))
                assert c.closed(), (key, version)
                wait_for_log(bus, c.name(), f"API key {key} version {version}")
        with client(bus) as c:
            c.send(wire.API_VERSIONS, 99, b"\0")  # a flexible header has tagged fields
            response = c.receive()
            assert response.number("h") == 35
            assert response.number("i") == 1 and response.number("h") == 18
            assert 18 in c.api_versions()  # on the same connection
        expect_served(bus)


def test_rejects_large_frames():
    """Oversized frames are rejected before memory is allocated."""
    with running_bus() as bus:
        bystander = client(bus)
        for size in (FRAME_MAX + 1, 100_000_000, 100 << 20, 0x7FFFFFFF, -1, -(1 << 31)):
            with client(bus) as c:
                c.socket.sendall(struct.pack(">i", size))
                assert c.closed(), size
                wait_for_log(
                    bus, c.name(), f"exceeds the limit of {FRAME_MAX}", "socket.request.max.bytes"
                )
        before = rss(bus)
        clients = [client(bus) for _ in range(8)]
        for c in clients:
            c.socket.sendall(struct.pack(">i", FRAME_MAX) + b"\0" * 64)
        assert 18 in bystander.api_versions()
        assert rss(bus) - before < 4 << 20
        for c in clients:
            c.close()


def test_logs_truncated_frames():
    """A disconnect in the middle of a frame is logged."""
    with running_bus() as bus:
        expect_served(bus)
        for leave in (wire.Client.close, wire.Client.reset):
            c = client(bus)
            name = c.name()
            c.socket.sendall(
                c.frame(wire.API_VERSIONS, 0, b"", 1) + struct.pack(">i", 5000) + bytes(100)
            )
            assert c.receive().correlation == 1
            leave(c)
            wait_for_log(bus, name, "in the middle of a request")
        assert bus.busd.err().count("in the middle") == 2, bus.busd.err()


def test_logs_unknown_names():
    """Unknown topics and groups return errors and are logged once.

    Many clients retry these errors silently, so busd logs each unknown name once, with the
    client and a hint."""
    with running_bus(**{"auto.create.topics.enable": "false"}) as bus, client(bus) as c:
        for _ in range(3):
            response = c.request(
                wire.METADATA, 4, struct.pack(">i", 1) + wire.text("newtopic") + b"\1"
            )
            assert struct.pack(">h", 3) + wire.text("newtopic") in response.raw
            response = c.request(
                HEARTBEAT, 0, wire.text("nobody") + struct.pack(">i", 1) + wire.text("me")
            )
            assert response.number("h") == 25
        wait_for_log(
            bus,
            f"Metadata request from {c.name()}",
            "busctl topic create newtopic",
            "auto.create.topics.enable",
        )
        wait_for_log(
            bus,
            f"Heartbeat request from {c.name()}",
            "group nobody does not exist",
            "busctl group list",
        )
        assert bus.busd.err().count("does not exist") == 2, bus.busd.err()
        names = b"".join(wire.text(f"t{i}") for i in range(1000))
        c.request(wire.METADATA, 4, struct.pack(">i", 1000) + names + b"\1")
        assert bus.busd.err().count("does not exist") < 500


def test_logs_unknown_ids():
    """Unknown topic ids return errors and are logged once.

    Newer clients use topic ids, which their users never see. The topic may have been
    recreated."""
    topic = bytes(range(16))
    partition = struct.pack(">iiqiqi", 0, -1, 0, -1, -1, 1 << 20) + b"\0"
    fetch = (
        struct.pack(">iiiibii", -1, 0, 1, 1 << 20, 0, 0, -1)
        + b"\2"
        + topic
        + b"\2"
        + partition
        + b"\0\1\1\0"
    )
    with running_bus() as bus, client(bus) as c:
        for _ in range(3):
            c.send(wire.FETCH, 13, b"\0" + fetch)
            assert struct.pack(">ih", 0, 100) in c.receive().raw
        wait_for_log(
            bus,
            f"Fetch request from {c.name()}",
            "unknown topic id 00010203-0405-0607-0809-0a0b0c0d0e0f",
            "deleted",
        )
        c.send(wire.METADATA, 12, b"\0\2" + topic[::-1] + b"\0\0\0\0\0")
        assert struct.pack(">h", 100) in c.receive().raw
        wait_for_log(
            bus,
            f"Metadata request from {c.name()}",
            "unknown topic id 0f0e0d0c-0b0a-0908-0706-050403020100",
        )
        assert bus.busd.err().count("unknown topic id") == 2, bus.busd.err()


def test_ignores_trailing_bytes():
    """Bytes after a request's last field are ignored.

    librdkafka 2.12 requests all topics with a 4-byte array length where the format has one
    byte."""
    with running_bus() as bus, client(bus) as c:
        bus.busctl("topic", "create", "here")
        c.send(wire.METADATA, 13, b"\0" + b"\0\0\0\0" + b"\1\0\0", 1)
        assert b"\x05here" in c.receive().raw
        assert c.request(wire.API_VERSIONS, 0, b"").number("h") == 0


def test_no_response_for_acks_0():
    """acks=0 gets no response, and a failure closes the connection."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        batch = wire.batch([b"one", b"two"])
        with client(bus) as c:
            for i in range(3):
                c.send(wire.PRODUCE, 3, wire.produce("t", batch, acks=0), i)
            c.send(wire.API_VERSIONS, 0, b"", 7)
            assert c.receive().correlation == 7
            assert bus.partitions("t")[0]["end_offset"] == 6
            c.send(wire.PRODUCE, 3, wire.produce("nowhere", batch, acks=0), 8)
            assert c.closed()
            wait_for_log(bus, c.name(), "acks=0")
        assert bus.partitions("t")[0]["end_offset"] == 6


# ---- slow and failing clients -------------------------------------------------------------------


def test_incomplete_request_times_out():
    """An incomplete request times out."""
    with running_bus(**{"request.arrival.timeout.ms": 100}) as bus:
        bystander = client(bus)
        with client(bus) as c:
            c.socket.sendall(struct.pack(">i", 100) + b"\0")
            assert c.closed()
            wait_for_log(bus, c.name(), "request.arrival.timeout.ms")
        assert 18 in bystander.api_versions()


def test_slow_request_times_out():
    """A request sent byte by byte times out.

    Sending a byte at a time does not extend the timeout, which covers the whole request."""
    with running_bus(**{"request.arrival.timeout.ms": 300}) as bus, client(bus) as c:
        c.socket.sendall(struct.pack(">i", 200))
        try:
            for _ in range(200):
                c.socket.sendall(b"\0")
                select.select([c.socket], [], [], 0.02)
        except ConnectionError:
            pass
        wait_for_log(bus, c.name(), "request.arrival.timeout.ms")


def test_idle_connection_times_out():
    """An idle connection is closed, but not one with a parked request."""
    with running_bus(**{"connections.max.idle.ms": 300}) as bus:
        bus.busctl("topic", "create", "t")
        with client(bus) as silent, client(bus) as waiting:
            waiting.send(wire.FETCH, 4, wire.fetch("t", 0, 60000))
            assert silent.closed()
            wait_for_log(bus, silent.name(), "connections.max.idle.ms")
            bus.busctl("produce", "t", stdin="one\n")
            assert b"one" in waiting.receive().raw


def test_unread_response_times_out():
    """A client that does not read its response times out."""
    with running_bus(**LARGE, **{"response.send.timeout.ms": 300}) as bus, client(bus) as bystander:
        fill(bus)
        with wire.Client(bus.kafka()[0], receive_bytes=1 << 16) as full:
            full.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=1 << 30))
            wait_for_log(bus, full.name(), "response.send.timeout.ms")
        assert 18 in bystander.api_versions()


def test_slowly_read_response_times_out():
    """A client that reads its response too slowly times out.

    A client that reads very slowly would otherwise keep the response's files open for days."""
    with running_bus(**LARGE, **{"response.send.timeout.ms": 5000}) as bus:
        fill(bus)
        # Bytes that the kernel buffers extend the timeout, and small segments keep them few.
        with wire.Client(bus.kafka()[0], receive_bytes=1024, segment_bytes=128) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=1 << 30))
            start, received = time.monotonic(), 0

            def read_a_little():
                nonlocal received
                with contextlib.suppress(ConnectionError):
                    due = int((time.monotonic() - start) * SLOW_BYTES_PER_S) - received
                    received += len(slow.socket.recv(due)) if due > 0 else 0
                return "too slowly" in bus.busd.err()

            harness.until(read_a_little, "the connection to be closed")
            wait_for_log(bus, slow.name(), "too slowly", "response.send.timeout.ms")


def test_responds_after_half_close():
    """A half-closed connection gets its pending responses."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        with client(bus) as c:
            c.send(wire.FETCH, 4, wire.fetch("t", 0, 60000), 1)
            c.send(wire.API_VERSIONS, 0, b"", 2)
            c.socket.shutdown(socket.SHUT_WR)
            with client(bus) as other:
                assert 18 in other.api_versions()
            bus.busctl("produce", "t", stdin="one\n")
            response = c.receive()
            assert response.correlation == 1 and b"one" in response.raw
            assert c.receive().correlation == 2
            assert c.closed()
    with running_bus(**LARGE) as bus:
        sent = fill(bus)
        with wire.Client(bus.kafka()[0], receive_bytes=1 << 16) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=1 << 30))
            slow.socket.shutdown(socket.SHUT_WR)
            assert slow.read_to_end() > sent


def test_frees_reset_connections():
    """Reset connections are released.

    A reset connection is released, even with a partial or parked request."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        bystander = client(bus)
        baseline = connections(bus)
        for body in (b"", wire.fetch("t", 0, 60000), b"\0\0"):
            clients = [client(bus) for _ in range(20)]
            for c in clients:
                if len(body) == 2:
                    c.socket.sendall(body)
                elif body:
                    c.send(wire.FETCH, 4, body)
                else:
                    assert c.api_versions()
            harness.until(lambda: connections(bus) == baseline + 20, "all clients to connect")
            for c in clients:
                c.reset()
            harness.until(lambda: connections(bus) == baseline, "all connections to be released")
        assert 18 in bystander.api_versions()


def test_limits_connections_per_address():
    """Connections are limited per address."""
    with running_bus(**{"max.connections.per.ip": 2}) as bus:
        first, second = client(bus), client(bus)
        assert first.api_versions() and second.api_versions()
        with client(bus) as third:
            assert third.closed()
            wait_for_log(
                bus,
                "connection rejected",
                third.name(),
                "2 of 2 connections",
                "max.connections.per.ip",
            )
        expect_served(bus, 1)  # another address
        second.close()
        harness.until(lambda: can_connect(bus), "a free connection slot")


def test_limits_memory():
    """Client memory is limited.

    Memory is limited per connection, per address and for TCP overall. Other clients are
    unaffected."""
    with running_bus(**{"client.max.bytes": 2 << 20, "clients.max.bytes": 4 << 20}) as bus:
        baseline = connections(bus)
        for scope, listeners, size in (
            ("the connection", [0], 5 << 19),
            ("the address", [0, 0], 3 << 19),
            ("all TCP connections", [0, 1], 3 << 19),
        ):
            with contextlib.ExitStack() as clients:
                for index in listeners:
                    c = clients.enter_context(client(bus, index))
                    with contextlib.suppress(ConnectionError):  # busd may disconnect mid-send
                        c.socket.sendall(struct.pack(">i", FRAME_MAX) + bytes(size))
                wait_for_log(bus, "closing connection", f"{scope}: using", "bytes in flight")
                bus.busctl("topic", "list")
            harness.until(lambda: connections(bus) == baseline, "all connections to be released")


def test_rate_limits_the_log():
    """Bad clients cannot flood the log."""
    with running_bus() as bus:
        for _ in range(300):
            with client(bus) as c:
                c.socket.sendall(struct.pack(">i", -1))
                assert c.closed()
        assert bus.busd.err().count("closing connection") < 300
        expect_served(bus)


def idle_clients_use_little_memory(connect=wire.Client, **settings):
    """The default settings allow IDLE_CLIENTS connections."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit < IDLE_CLIENTS * 2:
        pytest.skip(f"ulimit -Hn is {hard_limit}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with running_bus(**settings) as bus:
        with connect(bus.kafka()[0]) as first:
            assert first.api_versions()
        before = rss(bus)
        clients = [connect(bus.kafka()[0]) for _ in range(IDLE_CLIENTS)]
        for c in clients:
            c.api_versions(name="n" * 32000)  # grows the connection's buffers
        used = lambda: (rss(bus) - before) / IDLE_CLIENTS  # noqa: E731
        harness.until(
            lambda: used() <= IDLE_BYTES_MAX, "memory to be released", detail=lambda: str(used())
        )
        assert connections(bus) >= IDLE_CLIENTS
        for c in clients:
            c.close()


@pytest.mark.unsanitized("a sanitizer uses more memory")
def test_idle_clients_use_little_memory():
    """An idle client uses little memory."""
    idle_clients_use_little_memory()


@pytest.mark.unsanitized("a sanitizer uses more memory")
@pytest.mark.needs("openssl")
def test_idle_tls_clients_use_little_memory():
    """An idle TLS client uses little memory."""
    with certificates.temporary_directory() as directory:
        certified = certificates.Authority(directory)
        idle_clients_use_little_memory(
            certified.client, **certified.settings(listeners="SSL://127.0.0.1:0")
        )


def next_offset_after(records):
    """Returns the offset after the last complete batch, or None if there is none."""
    at, end = 0, None
    while at + 27 <= len(records):
        base, length = struct.unpack_from(">qi", records, at)
        at += 12 + length
        if at <= len(records):
            end = base + struct.unpack_from(">i", records, at - length - 12 + 23)[0] + 1
    return end


def test_stays_below_the_watermark():
    """A Fetch returns nothing beyond the high watermark.

    With a concurrent direct producer, a Fetch returns nothing past its own high watermark."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t")
        writer = bus.worker("produce", "t", 1, 0, "acks=1")
        offset = 0
        with client(bus) as c:
            for _ in range(2000):
                response = c.request(wire.FETCH, 4, wire.fetch("t", offset, 10))
                assert (
                    response.number("i") == 0
                    and response.number("i") == 1
                    and response.text() == "t"
                )
                assert [response.number(fmt) for fmt in "iih"] == [1, 0, 0]
                watermark, _, _ = (response.number(fmt) for fmt in "qqi")
                end = next_offset_after(response.bytes("i"))
                assert end is None or offset < end <= watermark, (offset, end, watermark)
                offset = end or offset
                if watermark > 1_000_000 and offset > 1000:  # other tests share the disk
                    break
        assert offset > 1000 and writer.stop() == 0, (offset, writer.tail())


def test_sends_deleted_topic():
    """A topic can be deleted while a response is sent.

    A slow client gets the whole response, although the topic is deleted while it is sent."""
    with running_bus(**LARGE) as bus:
        sent = fill(bus)
        with wire.Client(bus.kafka()[0], receive_bytes=1 << 16) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=1 << 30))
            head = slow.read_exactly(1 << 16)
            directory = bus.memory_partition_dir("t")
            assert directory.exists()
            bus.busctl("topic", "delete", "-y", "t")
            harness.until(lambda: not directory.exists(), "the files to be deleted")
            raw = head + slow.read_exactly(struct.unpack(">i", head[:4])[0] + 4 - len(head))
            assert len(raw) > sent and raw.count(VALUE) == BATCHES * BATCH_RECORDS


def test_survives_truncated_segment():
    """Truncating a segment during a response closes the connection.

    Truncates a closed segment, because busd would repair the size of the active one at once."""
    with running_bus(**{"log.segment.bytes": 16 << 20}) as bus:
        fill(bus)
        closed = min(bus.memory_partition_dir("t").glob("*.log"))
        sent = closed.stat().st_size
        with wire.Client(bus.kafka()[0], receive_bytes=1 << 16) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=1 << 30))
            slow.read_exactly(1 << 16)
            os.truncate(closed, 4096)
            assert slow.read_to_end() < sent
        wait_for_log(bus, "segment file was truncated")
        expect_served(bus)


def copies_no_batch(*shape):
    """Fetched batches go from the file to the socket with sendfile(). busd reads only their
    headers."""
    with running_bus(**LARGE) as bus:
        sent = fill(bus, *shape)
        with client(bus) as c:
            # The client can have the last byte before strace has seen that call return, but not
            # the response to another request.
            (response, _), moved = bus.trace_io(lambda: (c.fetch("t", 0), c.api_versions()))
        by_kernel = [n for name, n in moved if name == "sendfile"]
        copied = sum(n for _, n in moved) - sum(by_kernel)
        assert sum(by_kernel) >= sent and len(response.raw) > sent, moved
        assert copied < sent // 500, moved
        # Small chunks let other clients run in between.
        assert max(by_kernel) <= SEND_CHUNK_BYTES, max(by_kernel)


@pytest.mark.needs("strace")
def test_fetch_copies_no_batch():
    """A Fetch does not copy batches."""
    copies_no_batch()


@pytest.mark.needs("strace")
def test_fetch_copies_no_small_batch():
    """A Fetch does not copy small batches."""
    copies_no_batch(1000, 4)


def test_verifies_in_chunks():
    """A Fetch verifies new batches in chunks.

    Directly appended batches are verified before they are sent, in chunks so that other
    clients do not wait."""
    with running_bus(**LARGE) as bus:
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin=(999 * "x" + "\n") * 8000)
        with client(bus) as c:
            once = len(c.fetch("t", 0).raw)
            assert VERIFY_CHUNK_BYTES // 2 < once < VERIFY_CHUNK_BYTES * 3 // 2, once
            request = wire.fetch("t", 0, 60000, max_bytes=1 << 30, min_bytes=7 << 20)
            assert len(c.request(wire.FETCH, 4, request).raw) > 7 << 20


@pytest.mark.needs("strace")
def test_sets_nodelay():
    """Small responses are sent without delay.

    A small response does not wait for the previous one to be acknowledged."""
    with running_bus() as bus:
        bus.trace_io(lambda: expect_served(bus))
        assert "TCP_NODELAY, [1]" in (bus.directory / "strace").read_text()


# ---- helpers ------------------------------------------------------------------------------------


def rss(bus):
    pages = int(pathlib.Path(f"/proc/{bus.busd.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def connections(bus):
    return bus.json("status")[0]["connections"]


def can_connect(bus):
    with client(bus) as c:
        c.send(wire.API_VERSIONS, 0, b"")
        return not c.closed()


def fill(bus, batches=BATCHES, records=BATCH_RECORDS):
    """Creates topic t with `batches` batches of `records` records. Returns their size in bytes."""
    bus.create_for_large_fetch("t")
    batch = wire.batch([VALUE] * records)
    with client(bus) as c:
        for _ in range(batches):
            c.produce("t", batch)
    return batches * len(batch)
