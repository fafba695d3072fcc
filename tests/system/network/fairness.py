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
import tap

LOOKS = 20
HEAP = 20
TOPICS = 3000  # more than one event loop iteration creates


@contextlib.contextmanager
def started(**settings):
    with harness.Bus(settings={**harness.SMALL, "listeners": "127.0.0.1:0", **settings}) as bus:
        bus.start()
        yield bus
        assert bus.stop() == 0, bus.busd.tail()


def comes_to_rest(bus):
    """Waits until the event loop thread is asleep in IDLE_SAMPLES consecutive samples."""
    state = pathlib.Path(f"/proc/{bus.busd.pid}/task/{bus.busd.pid}/stat")
    asleep = 0

    def look():
        nonlocal asleep
        asleep = asleep + 1 if state.read_text().rsplit(")", 1)[1].split()[0] == "S" else 0
        return asleep >= LOOKS

    harness.until(look, "busd to become idle")


@contextlib.contextmanager
def stopped(bus):
    """Stops busd, so that everything sent in the block is pending at once when it resumes."""
    bus.busd.signal(signal.SIGSTOP)
    bus.busd.stopped()
    yield
    bus.busd.signal(signal.SIGCONT)


def packed(zeros):
    """Returns a small batch with a large decompressed size, which is slow to validate."""
    value = bytes(zeros)
    record = b"\0\0" + wire.varint(0) + wire.varint(-1) + wire.varint(len(value)) + value + wire.varint(0)
    records = gzip.compress(wire.varint(len(record)) + record)
    rest = struct.pack(">hiqqqhii", 1, 0, 1000, 1000, -1, -1, -1, 1) + records
    return struct.pack(">qiibI", 0, 9 + len(rest), -1, 2, wire.crc32c(rest)) + rest


def in_turns():
    """Two clients each send a backlog of requests at once."""
    with started() as bus, wire.Client(bus.kafka()[0]) as one, wire.Client(bus.kafka()[0]) as other:
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", packed(16 << 20), acks=1)
        clients = {one.socket: one, other.socket: other}
        for client in clients.values():
            client.produce("t", wire.batch([bytes(900000)]))  # grows the connection's buffer
        with stopped(bus):
            for client in clients.values():
                client.socket.sendall(client.frame(wire.PRODUCE, 3, body) * HEAP)
        done = dict.fromkeys(clients, 0)
        while max(done.values()) < HEAP:
            for ready in select.select(list(clients), [], [])[0]:
                clients[ready].receive()
                done[ready] += 1
        assert min(done.values()) > HEAP // 2, done.values()


def none_forgotten():
    """Clients from one address always have a request pending, and together exceed their time
    budget."""
    with started() as bus, contextlib.ExitStack() as stack:
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", packed(1900 << 10), acks=1)
        clients = {}
        for _ in range(HEAP):
            client = stack.enter_context(wire.Client(bus.kafka()[0]))
            clients[client.socket] = client
            client.send(wire.PRODUCE, 3, body)
        done = dict.fromkeys(clients, 0)
        while sum(done.values()) < 10 * HEAP:
            for ready in select.select(list(clients), [], [])[0]:
                clients[ready].receive()
                clients[ready].send(wire.PRODUCE, 3, body)
                done[ready] += 1
        assert min(done.values()) >= 5, done.values()


def checked_in_turns():
    """A client with one slow batch waits for only a few of another address's many slow batches."""
    with started(listeners="127.0.0.1:0,[::1]:0") as bus, contextlib.ExitStack() as stack:
        here, there = bus.kafka()
        bus.busctl("topic", "create", "t", "-c", "max.message.bytes=1m")
        body = wire.produce("t", packed(60 << 20), acks=1)
        many = [stack.enter_context(wire.Client(here)) for _ in range(HEAP)]
        one = stack.enter_context(wire.Client(there))
        with stopped(bus):
            for client in [*many, one]:
                client.send(wire.PRODUCE, 3, body)
        one.receive()
        answered = select.select([client.socket for client in many], [], [], 0)[0]
        assert len(answered) < HEAP // 2, len(answered)
        for client in many[HEAP // 2 :]:
            client.close()  # a batch that awaits validation must not leak
        for client in many[: HEAP // 2]:
            client.receive()


def arrived_ms_ago(client):
    """Returns the time since the last data arrived, as recorded by the kernel, not by this
    process."""
    last_data_recv = 8 + 11 * 4  # in struct tcp_info
    info = client.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)
    return struct.unpack_from("=I", info, last_data_recv)[0]


def topics_by_the_way():
    """Automatic topic creation does not block other clients."""
    with started(**{"auto.create.topics.enable": "true"}) as bus:
        with wire.Client(bus.kafka()[0]) as maker, wire.Client(bus.kafka()[0]) as other:
            names = [f"t{i}" for i in range(TOPICS)]
            body = struct.pack(">i", TOPICS) + b"".join(map(wire.text, names)) + b"\1"
            with stopped(bus):
                maker.send(wire.METADATA, 4, body)
                other.send(wire.API_VERSIONS, 0, b"")
            maker_answer = maker.receive().raw
            other.receive()
            ages = arrived_ms_ago(other), arrived_ms_ago(maker)
            assert ages[0] > ages[1], ages
            assert all(wire.text(name) in maker_answer for name in names)
        assert len(bus.json("topic", "list")) == TOPICS


def room_for_local_programs():
    with started(**{"max.connections": 16}) as bus:
        address = bus.kafka()[0]
        with contextlib.ExitStack() as stack:
            for i in range(16):
                source = (f"127.0.0.{i + 1}", 0)  # a local user has millions of source addresses
                client = stack.enter_context(wire.Client(address, source=source))
                with contextlib.suppress(ConnectionError):
                    client.api_versions()
            bus.busctl("topic", "create", "t")


def any_may_wait():
    """Kafka's queued.max.requests limits unprocessed requests, so it does not limit parked ones."""
    with started(**{"queued.max.requests": 1}) as bus, contextlib.ExitStack() as stack:
        bus.busctl("topic", "create", "t")
        waiting = [stack.enter_context(wire.Client(bus.kafka()[0])) for _ in range(5)]
        waiting[0].fetch("t", 0)
        threads = pathlib.Path(f"/proc/{bus.busd.pid}/task")
        before = len(list(threads.iterdir()))
        for client in waiting:
            client.send(wire.FETCH, 4, wire.fetch("t", 0, 60000))
        comes_to_rest(bus)
        assert len(list(threads.iterdir())) == before, "a parked request uses a thread"
        with wire.Client(bus.kafka()[0]) as other:
            other.produce("t", wire.batch([b"news"]))
        assert all(b"news" in client.receive().raw for client in waiting)


def few_at_a_time():
    """In-flight requests are limited per user. Waiting connections are served in arrival order,
    even if an earlier one disconnects, and other users are not affected."""
    limit = {"max.in.flight.requests.per.user": 2}
    with started(**limit) as bus, contextlib.ExitStack() as stack:
        bus.busctl("topic", "create", "t")
        clients = [stack.enter_context(wire.Client(bus.kafka()[0])) for _ in range(6)]
        for client in clients[:2]:
            client.send(wire.FETCH, 4, wire.fetch("t", 0, 60000))
            comes_to_rest(bus)
        for client in clients[2:]:
            client.send(wire.API_VERSIONS, 0, b"")
            comes_to_rest(bus)
        assert not select.select([client.socket for client in clients], [], [], 0)[0]
        (told,) = [line for line in bus.busd.err().splitlines() if "max.in.flight.requests.per.user" in line]
        assert clients[2].name() in told, told
        clients.pop(2).close()
        with wire.Client(bus.kafka()[0], source=("127.0.0.2", 0)) as stranger:
            stranger.api_versions()
        bus.busctl("produce", "t", stdin="news\n")
        answers = [client.receive().raw for client in clients]
        assert all(b"news" in raw for raw in answers[:2])
        ages = [arrived_ms_ago(client) for client in clients[2:]]
        assert ages == sorted(ages, reverse=True), ages
        clients[0].send(wire.FETCH, 4, wire.fetch("t", 1, 60000))
        clients[1].send(wire.FETCH, 4, wire.fetch("t", 1, 60000))
        clients[2].send(wire.API_VERSIONS, 0, b"")
        comes_to_rest(bus)
        assert not select.select([clients[2].socket], [], [], 0)[0]
        clients[0].close()  # its slot goes to the next connection without a response
        assert clients[2].receive().raw


class Tls:
    """A TLS client that exposes its ciphertext, so that a test can send any part of it."""

    def __init__(self, address, folder, receive_bytes=None):
        context = ssl.create_default_context(cafile=folder / "ca.pem")
        self.client = wire.Client(address, receive_bytes)
        self.coming, self.going = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.ssl = context.wrap_bio(self.coming, self.going, server_hostname="localhost")
        self._turn(self.ssl.do_handshake)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def _turn(self, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self.client.socket.sendall(self.going.read())
                self.coming.write(self.client.socket.recv(1 << 16))

    def encrypted(self, raw):
        self.ssl.write(raw)
        return self.going.read()

    def take(self, n):
        raw = b""
        while len(raw) < n:
            raw += self._turn(lambda: self.ssl.read(n - len(raw)))
        return raw

    def receive(self):
        (n,) = struct.unpack(">i", self.take(4))
        return wire.Answer(self.take(n))


@contextlib.contextmanager
def with_tls(**more):
    with certificates.folder() as folder:
        settings = certificates.Certified(folder).settings(**more)
        with started(listeners="SSL://127.0.0.1:0", **settings) as bus:
            yield bus, folder


def half_a_greeting():
    with with_tls() as (bus, _), wire.Client(bus.kafka()[0]) as client:
        client.socket.sendall(b"\x16\x03\x01\x02\x00\x01")
        comes_to_rest(bus)


def half_a_record():
    with with_tls() as (bus, folder), Tls(bus.kafka()[0], folder) as tls:
        record = tls.encrypted(wire.Client.frame(wire.API_VERSIONS, 0, b"", 7))
        tls.client.socket.sendall(record[:-1])
        comes_to_rest(bus)
        tls.client.socket.sendall(record[-1:])
        assert tls.receive().correlation == 7


def read_late():
    """busd goes idle once a slowly read response is sent and the next request is parked."""
    with with_tls(**{"log.segment.bytes": 64 << 20}) as (bus, folder):
        bus.busctl("topic", "create", "t")
        with Tls(bus.kafka()[0], folder) as tls:
            batch = wire.batch([os.urandom(1000) for _ in range(900)])
            frames = [wire.Client.frame(wire.PRODUCE, 3, wire.produce("t", batch, acks=1), i) for i in range(9)]
            for frame in frames:
                tls.client.socket.sendall(tls.encrypted(frame))
                tls.receive()
        with Tls(bus.kafka()[0], folder, receive_bytes=1 << 12) as tls:
            bodies = [wire.fetch("t", 0, 0, most=1 << 30), wire.fetch("t", 9 * 900, 300000)]
            frames = [wire.Client.frame(wire.FETCH, 4, body, i + 1) for i, body in enumerate(bodies)]
            tls.client.socket.sendall(tls.encrypted(b"".join(frames)))
            assert tls.receive().correlation == 1
            comes_to_rest(bus)
            bus.busctl("produce", "t", stdin="one\n")
            assert b"one" in tls.receive().raw


tap.run("busy connections are served alternately", in_turns)
tap.run("no connection is starved", none_forgotten)
tap.run("large batches from one address do not delay those from another", checked_in_turns)
tap.run("automatic topic creation does not block other clients", topics_by_the_way)
tap.run("any number of requests may wait for records", any_may_wait)
tap.run("in-flight requests are limited per user", few_at_a_time)
tap.run("Kafka clients cannot use up the connections of local programs", room_for_local_programs)
tap.run("a partial TLS handshake does not make busd spin", half_a_greeting, needs=["openssl"])
tap.run("a partial TLS record does not make busd spin", half_a_record, needs=["openssl"])
tap.run("a slowly read response does not make busd spin", read_late, needs=["openssl"])
tap.done()
