# SPDX-License-Identifier: Apache-2.0
"""Tests that one Kafka client cannot take event loop time or connections from the others.

The clients here follow the protocol, but are either abusive or unlucky in their timing."""

import contextlib
import gzip
import os
import pathlib
import select
import signal
import socket
import ssl
import struct

import certificates
import harness
import kafka_wire as wire
import pytest

IDLE_SAMPLES = 20
BACKLOG = 20
# More than one event loop iteration creates. A sanitizer takes several times as long for each.
TOPICS = 750 if harness.SANITIZED else 3000


@contextlib.contextmanager
def running_bus(**settings):
    with harness.Bus(
        settings={**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0", **settings}
    ) as bus:
        bus.start()
        yield bus
        assert bus.stop() == 0, bus.busd.tail()


def wait_until_idle(bus):
    """Waits until the event loop thread is asleep in IDLE_SAMPLES consecutive samples."""
    state = pathlib.Path(f"/proc/{bus.busd.pid}/task/{bus.busd.pid}/stat")
    asleep = 0

    def sample():
        nonlocal asleep
        asleep = asleep + 1 if state.read_text().rsplit(")", 1)[1].split()[0] == "S" else 0
        return asleep >= IDLE_SAMPLES

    harness.until(sample, "busd to become idle")


@contextlib.contextmanager
def stopped(bus):
    """Stops busd, so that everything sent in the block is pending at once when it resumes."""
    bus.busd.signal(signal.SIGSTOP)
    bus.busd.wait_stopped()
    yield
    bus.busd.signal(signal.SIGCONT)


def compressed_batch(zeros):
    """Returns a small batch with a large decompressed size, which is slow to validate."""
    value = bytes(zeros)
    record = (
        b"\0\0"
        + wire.varint(0)
        + wire.varint(-1)
        + wire.varint(len(value))
        + value
        + wire.varint(0)
    )
    records = gzip.compress(wire.varint(len(record)) + record)
    tail = struct.pack(">hiqqqhii", 1, 0, 1000, 1000, -1, -1, -1, 1) + records
    return struct.pack(">qiibI", 0, 9 + len(tail), -1, 2, wire.crc32c(tail)) + tail


def test_connections_alternate():
    """Busy connections are served alternately.

    Two clients each send a backlog of requests at once."""
    with running_bus() as bus, wire.Client(bus.kafka()[0]) as one, wire.Client(
        bus.kafka()[0]
    ) as other:
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", compressed_batch(16 << 20), acks=1)
        clients = {one.socket: one, other.socket: other}
        for client in clients.values():
            client.produce("t", wire.batch([bytes(900000)]))  # grows the connection's buffer
        with stopped(bus):
            for client in clients.values():
                client.socket.sendall(client.frame(wire.PRODUCE, 3, body) * BACKLOG)
        done = dict.fromkeys(clients, 0)
        while max(done.values()) < BACKLOG:
            for ready in select.select(list(clients), [], [])[0]:
                clients[ready].receive()
                done[ready] += 1
        assert min(done.values()) > BACKLOG // 2, done.values()


def test_no_starvation():
    """No connection is starved.

    Clients from one address always have a request pending, and together exceed their time
    budget."""
    with running_bus() as bus, contextlib.ExitStack() as stack:
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", compressed_batch(1900 << 10), acks=1)
        clients = {}
        for _ in range(BACKLOG):
            client = stack.enter_context(wire.Client(bus.kafka()[0]))
            clients[client.socket] = client
            client.send(wire.PRODUCE, 3, body)
        # busd accepts them one after another, so the allowances count only once all are served.
        for least in 1, 5:
            done = dict.fromkeys(clients, 0)
            while sum(done.values()) < 10 * BACKLOG:
                for ready in select.select(list(clients), [], [])[0]:
                    clients[ready].receive()
                    clients[ready].send(wire.PRODUCE, 3, body)
                    done[ready] += 1
            assert min(done.values()) >= least, done.values()


def test_validation_is_fair():
    """Large batches from one address do not delay those from another.

    A client with one slow batch waits for only a few of another address's many slow batches."""
    with running_bus(listeners="127.0.0.1:0,[::1]:0") as bus, contextlib.ExitStack() as stack:
        ipv4, ipv6 = bus.kafka()
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", compressed_batch(60 << 20), acks=1)
        many = [stack.enter_context(wire.Client(ipv4)) for _ in range(BACKLOG)]
        one = stack.enter_context(wire.Client(ipv6))
        with stopped(bus):
            for client in [*many, one]:
                client.send(wire.PRODUCE, 3, body)
        one.receive()
        responded = select.select([client.socket for client in many], [], [], 0)[0]
        assert len(responded) < BACKLOG // 2, len(responded)
        for client in many[BACKLOG // 2 :]:
            client.close()  # a batch that awaits validation must not leak
        for client in many[: BACKLOG // 2]:
            client.receive()


def arrived_ms_ago(client):
    """Returns the time since the last data arrived, as recorded by the kernel, not by this
    process."""
    last_data_recv = 8 + 11 * 4  # in struct tcp_info
    info = client.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)
    return struct.unpack_from("=I", info, last_data_recv)[0]


@pytest.mark.undelayed("thousands of slow flushes outlast the request")
def test_auto_creation_is_fair():
    """Automatic topic creation does not block other clients."""
    with running_bus(**{"auto.create.topics.enable": "true"}) as bus:
        with wire.Client(bus.kafka()[0]) as creator, wire.Client(bus.kafka()[0]) as other:
            names = [f"t{i}" for i in range(TOPICS)]
            body = struct.pack(">i", TOPICS) + b"".join(map(wire.text, names)) + b"\1"
            with stopped(bus):
                creator.send(wire.METADATA, 4, body)
                other.send(wire.API_VERSIONS, 0, b"")
            creator_response = creator.receive().raw
            other.receive()
            ages = arrived_ms_ago(other), arrived_ms_ago(creator)
            assert ages[0] > ages[1], ages
            assert all(wire.text(name) in creator_response for name in names)
        assert len(bus.json("topic", "list")) == TOPICS


def test_parked_requests_unlimited():
    """Any number of requests may wait for records."""
    with running_bus() as bus, contextlib.ExitStack() as stack:
        bus.busctl("topic", "create", "t")
        waiting = [stack.enter_context(wire.Client(bus.kafka()[0])) for _ in range(5)]
        waiting[0].fetch("t", 0)
        waiting[0].send(wire.FETCH, 4, wire.fetch("t", 0, 60000))  # starts the watcher thread
        wait_until_idle(bus)
        threads = pathlib.Path(f"/proc/{bus.busd.pid}/task")
        before = len(list(threads.iterdir()))
        for client in waiting[1:]:
            client.send(wire.FETCH, 4, wire.fetch("t", 0, 60000))
        wait_until_idle(bus)
        assert len(list(threads.iterdir())) == before, "a parked request uses a thread"
        with wire.Client(bus.kafka()[0]) as other:
            other.produce("t", wire.batch([b"news"]))
        assert all(b"news" in client.receive().raw for client in waiting)


def test_local_connections_reserved():
    """Kafka clients cannot use up the connections of local programs."""
    with running_bus(**{"max.connections": 16}) as bus:
        address = bus.kafka()[0]
        with contextlib.ExitStack() as stack:
            for i in range(16):
                source = (f"127.0.0.{i + 1}", 0)  # a local user has millions of source addresses
                client = stack.enter_context(wire.Client(address, source=source))
                with contextlib.suppress(ConnectionError):
                    client.api_versions()
            bus.busctl("topic", "create", "t")


class ManualTls:
    """A TLS client that exposes its ciphertext, so that a test can send any part of it."""

    def __init__(self, address, directory, receive_bytes=None):
        context = ssl.create_default_context(cafile=directory / "ca.pem")
        self.client = wire.Client(address, receive_bytes)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.ssl = context.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")
        self._drive(self.ssl.do_handshake)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def _drive(self, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self.client.socket.sendall(self.outgoing.read())
                self.incoming.write(self.client.socket.recv(1 << 16))

    def encrypted(self, raw):
        self.ssl.write(raw)
        return self.outgoing.read()

    def read_exactly(self, n):
        raw = b""
        while len(raw) < n:
            raw += self._drive(lambda: self.ssl.read(n - len(raw)))
        return raw

    def receive(self):
        (n,) = struct.unpack(">i", self.read_exactly(4))
        return wire.Response(self.read_exactly(n))


@contextlib.contextmanager
def with_tls(**more):
    with certificates.temporary_directory() as directory:
        settings = certificates.Authority(directory).settings(**more)
        with running_bus(listeners="SSL://127.0.0.1:0", **settings) as bus:
            yield bus, directory


@pytest.mark.needs("openssl")
def test_partial_handshake():
    """A partial TLS handshake does not make busd spin."""
    with with_tls() as (bus, _), wire.Client(bus.kafka()[0]) as client:
        client.socket.sendall(b"\x16\x03\x01\x02\x00\x01")
        wait_until_idle(bus)


@pytest.mark.needs("openssl")
def test_partial_tls_record():
    """A partial TLS record does not make busd spin."""
    with with_tls() as (bus, directory), ManualTls(bus.kafka()[0], directory) as tls:
        record = tls.encrypted(wire.Client.frame(wire.API_VERSIONS, 0, b"", 7))
        tls.client.socket.sendall(record[:-1])
        wait_until_idle(bus)
        tls.client.socket.sendall(record[-1:])
        assert tls.receive().correlation == 7


@pytest.mark.needs("openssl")
def test_slowly_read_response():
    """A slowly read response does not make busd spin.

    busd goes idle once a slowly read response is sent and the next request is parked."""
    with with_tls(**{"log.segment.bytes": 64 << 20}) as (bus, directory):
        bus.create_for_large_fetch("t")
        with ManualTls(bus.kafka()[0], directory) as tls:
            batch = wire.batch([os.urandom(1000) for _ in range(900)])
            frames = [
                wire.Client.frame(wire.PRODUCE, 3, wire.produce("t", batch, acks=1), i)
                for i in range(9)
            ]
            for frame in frames:
                tls.client.socket.sendall(tls.encrypted(frame))
                tls.receive()
        with ManualTls(bus.kafka()[0], directory, receive_bytes=1 << 12) as tls:
            bodies = [wire.fetch("t", 0, 0, max_bytes=1 << 30), wire.fetch("t", 9 * 900, 300000)]
            frames = [
                wire.Client.frame(wire.FETCH, 4, body, i + 1) for i, body in enumerate(bodies)
            ]
            tls.client.socket.sendall(tls.encrypted(b"".join(frames)))
            assert tls.receive().correlation == 1
            wait_until_idle(bus)
            bus.busctl("produce", "t", stdin="one\n")
            assert b"one" in tls.receive().raw
