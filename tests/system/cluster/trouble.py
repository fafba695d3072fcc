# SPDX-License-Identifier: Apache-2.0
"""Trouble that loses nothing: a follower's full disk, too few in-sync replicas, a reboot
without a quorum, and hostile clients on the cluster port."""

import base64
import contextlib
import hashlib
import itertools
import os
import pathlib
import random
import socket
import ssl
import struct
import subprocess
import tempfile

import cluster
import cluster_load
import harness
import history
import pytest
import small_disk

pytestmark = pytest.mark.undelayed("deleting hundreds of partitions would take minutes")

SEED = int(os.environ.get("SHMBUS_SEED", 1))

# From busd/transport/peer_messages.def and message.h.
HELLO, KEEP_ALIVE, JOIN_REQUEST, JOIN_RESPONSE = 1, 2, 3, 4
MEMBERS_ONLY = (20, 21, 22, 40, 41, 60, 61, 62)
CONTROL, JOINING = 0, 3
ED25519_PKCS8_PREFIX = bytes.fromhex("302e020100300506032b657004220420")


@pytest.fixture(scope="module")
def disk():
    """Yields the small disk of the third broker, or None if it cannot be mounted."""
    if small_disk.skip_reason("tmpfs"):
        yield None
        return

    with tempfile.TemporaryDirectory() as directory:
        small = small_disk.Disk(pathlib.Path(directory), "tmpfs", size=256 << 20)
        with contextlib.closing(small):
            yield small


@pytest.fixture(scope="module")
def brokers(disk):
    settings = {**cluster_load.SETTINGS, "leader.imbalance.check.interval.ms": 0}
    with cluster.Cluster(2, settings=settings) as shared:
        c = shared.prepare()
        c.data = disk.path / "data" if disk else c.data
        c.token = c.directory / "token"
        c.token.write_text(shared.node(1).busctl("cluster", "invite").stdout)
        c.start()
        shared.wait_healthy()
        yield shared


# ---- hostile clients on the cluster port --------------------------------------------------------


def tls_context(directory, seed):
    """Returns a TLS context that presents the Ed25519 key with this seed, or no key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if seed:
        key, certificate = directory / "hostile.key", directory / "hostile.pem"
        body = base64.b64encode(ED25519_PKCS8_PREFIX + seed).decode()
        key.write_text(f"-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n")
        command = ["openssl", "req", "-x509", "-key", key, "-subj", "/CN=x", "-out", certificate]
        subprocess.run(command, check=True, capture_output=True)
        context.load_cert_chain(certificate, key)
    return context


def invite(broker):
    """Returns the cluster's id, the hash of the broker's key, and the seed of a new token."""
    *_, cluster_id, secrets = broker.busctl("cluster", "invite").stdout.strip().split("/")
    return cluster_id, bytes.fromhex(secrets)[:32], bytes.fromhex(secrets)[32:64]


def preface(broker, seed):
    """Returns the preface of busd/transport/preface.h that names the key with this seed."""
    command = ["openssl", "pkey", "-inform", "DER", "-pubout", "-outform", "DER"]
    private = ED25519_PKCS8_PREFIX + seed
    public = subprocess.run(command, input=private, check=True, capture_output=True).stdout[-32:]
    secret = hashlib.sha512(invite(broker)[1]).digest()
    masked = bytes(a ^ b for a, b in zip(hashlib.sha256(public).digest(), secret[16:]))
    return b"shmbus\r\n" + secret[:16] + masked


def compact(data):
    return bytes([len(data) + 1]) + data


def frame(kind, body):
    return struct.pack(">IB", len(body), kind) + body


def hello(cluster_id, node, channel):
    head = struct.pack(">hhB", 2, 2, 0) + compact(cluster_id.encode())
    middle = struct.pack(">i16sb", node, b"incarnation", channel) + compact(b"127.0.0.1")
    empty = compact(b"") * 3  # Members, ListenError and Announcements
    return frame(HELLO, head + middle + struct.pack(">iq", 1, 1 << 40) + empty + b"\0")


def join_request(generator):
    """Returns a request that is well-formed, but has a wrong signature."""
    keys = compact(generator.randbytes(32)) + compact(generator.randbytes(64))
    return frame(JOIN_REQUEST, keys + compact(b"127.0.0.1") + struct.pack(">iB", 1, 0))


def mutated(generator, data):
    data = bytearray(data)
    for _ in range(generator.randint(1, 3)):
        data[generator.randrange(len(data))] = generator.choice((0, 1, 0x7F, 0x80, 0xFF))
    return bytes(data)


def connect(broker):
    return socket.create_connection((broker.address, cluster.PORT), harness.TIMEOUT_S)


def exchange(broker, first_bytes, context, data, until=None):
    """Sends `first_bytes`, and then the data, through TLS if there is a context. Returns the
    response up to `until`; by default, it half-closes the connection and reads until busd closes
    it too."""
    response = b""
    with contextlib.suppress(ssl.SSLError, ConnectionError), connect(broker) as plain:
        plain.sendall(first_bytes)
        with context.wrap_socket(plain) if context else plain as link:
            link.sendall(data)
            if not until:
                with contextlib.suppress(OSError):  # busd may have closed it already
                    socket.socket.shutdown(link, socket.SHUT_WR)  # keeps decrypting
            while not (until and until in response) and (more := link.recv(4096)):
                response += more
    return response


# ---- replicas and quorum ------------------------------------------------------------------------


@small_disk.needs("tmpfs")
def test_full_follower(brokers, disk):
    """A follower with a full disk leaves the ISR and returns.

    The disk also holds the follower's metadata, which must catch up afterwards."""
    a, b, c = brokers
    for topic in ("full-1", "full-2", "full-3"):
        a.busctl("topic", "create", topic, "-r", 3)
        if brokers.leader(topic) is not c:
            break
    settings = ("acks=all", "worker.size=40000", "worker.pause_us=10000")
    producers = [broker.worker("produce", topic, broker.node, 0, *settings) for broker in brokers]
    reader = c.worker("consume", topic, 0, 0)
    for producer in producers:
        producer.wait_for_lines("ack", 1)

    disk.fill()
    try:
        brokers.wait_isr(topic, [a, b])
        c.busd.wait_for_line("is full|No space left")
        for producer in producers:
            producer.wait_for_lines("ack", 5)
        reader.wait_for_lines("read", 5)
        for number in range(3):
            a.busctl("topic", "create", f"meanwhile-{number}", "-p", 200, "-r", 1, wait=False)
        for producer in producers[:2]:
            producer.wait_for_lines("ack", 5)
    finally:
        disk.empty()
    history.mark_healed(producers + [reader])
    for producer in producers:
        producer.wait_for_lines("ack", 2)
        assert producer.stop() == 0, producer.tail()
    brokers.wait_healthy()
    brokers.until(lambda: "meanwhile-2" in c.busctl("topic", "list").stdout, "the new topics")
    acked = sum(producer.count("ack") for producer in producers)
    reader.until(lambda _: reader.count("read") >= acked, "the end of the log")
    assert reader.stop() == 0, reader.tail()
    history.expect_valid(producers, c.read_all(topic), [reader])
    copies = [cluster_load.stored_batches(broker, topic, 0) for broker in brokers]
    assert copies[0] == copies[1] == copies[2]
    a.busctl("topic", "delete", "--yes", *(f"meanwhile-{number}" for number in range(3)))


def produce(broker, topic, value):
    options = ("--acks", "all", "-X", "delivery.timeout.ms=1500")
    return broker.busctl("produce", *options, topic, stdin=f"{value}\n", check=False)


def test_too_few_replicas(brokers):
    """acks=all is refused with too few in-sync replicas."""
    a, b, c = brokers
    a.busctl("topic", "create", "strict", "-r", 3, "-c", "min.insync.replicas=3")
    a.busctl("produce", "strict", stdin="before\n")
    assert c.stop() == 0
    brokers.wait_isr("strict", [a, b])
    for broker in a, b:  # one appends in place, and the other through a tunnel

        def is_explained(broker=broker):
            done = produce(broker, "strict", "refused")
            assert done.returncode == 1, done
            return "min.insync.replicas" in done.stderr and "cluster status" in done.stderr

        brokers.until(is_explained, f"an error from {broker} with a hint")
    c.start()
    brokers.wait_healthy()
    c.busctl("produce", "strict", stdin="after\n")
    assert b.busctl("consume", "-c", 2, "strict").stdout == "before\nafter\n"


@pytest.mark.skipif(
    not harness.has_mount_namespaces(), reason="creating a mount namespace requires root"
)
def test_reboot_without_quorum(brokers):
    """Unreplicated topics need no quorum, also after a reboot."""
    a, b, c = brokers
    a.busctl("topic", "create", "local", "-r", 1)
    a.busctl("topic", "create", "wide", "-r", 3)
    a.busctl("produce", "wide", stdin="before\n")
    b.kill()
    c.kill()
    for boot in range(3):
        if boot:
            a.kill()
            a.remove_shared_memory()
            a.start(preexec=harness.fake_reboot(a.directory))
        for direct in ("auto", "never"):
            options = ("--acks", "all", "-X", f"direct={direct}")
            a.busctl("produce", *options, "local", stdin=f"{boot}\n")
        assert a.busctl("consume", "-e", "local").stdout.split() == sorted("012"[: boot + 1] * 2)
    done = produce(a, "wide", "refused")
    assert done.returncode == 1 and "cluster status" in done.stderr, done

    b.start()
    c.start()
    brokers.wait_healthy()
    for topic in "local", "wide":
        b.busctl("produce", topic, stdin="after\n")
    assert c.busctl("consume", "-c", 7, "local").stdout.split() == [*"001122", "after"]
    assert c.busctl("consume", "-c", 2, "wide").stdout.split() == ["before", "after"]
    batches = cluster_load.stored_batches(a, "local", 0)
    epochs = [struct.unpack_from(">i", raw, 12)[0] for _, raw in batches]
    assert epochs[1] < epochs[2] == epochs[3] < epochs[4] <= epochs[6], epochs


# ---- the cluster port and the shutdown -----------------------------------------------------------


@pytest.mark.needs("openssl")
def test_hostile_clients(brokers):
    """Garbage on the cluster port."""
    generator = random.Random(SEED)
    a = brokers.node(1)
    load = cluster_load.Load(brokers)
    for broker in brokers:
        load.start_clients(broker)
    load.wait_recovered()
    cluster_id, _, token_seed = invite(a)
    prefaces = {broker: preface(broker, token_seed) for broker in brokers}
    invited = tls_context(a.directory, token_seed)
    outsiders = [tls_context(a.directory, seed) for seed in (None, generator.randbytes(32))]
    greeting = hello(cluster_id, 0, JOINING)

    for data, text in (
        (hello(cluster_id, 2, CONTROL), b"has not that broker's key"),
        (greeting + join_request(generator), b"wrong signature"),
    ):
        assert text in exchange(a, prefaces[a], invited, data, until=text), text
    for first_bytes, context in itertools.product((b"", prefaces[a]), outsiders):
        assert exchange(a, first_bytes, context, greeting, until=cluster_id.encode()) == b""

    with contextlib.ExitStack() as idle:
        for number in range(60):
            target = generator.choice(brokers.brokers)
            noise = generator.randbytes(generator.choice((1, 5, 100, 70000)))
            idle.enter_context(connect(target))
            first_bytes = generator.choice((b"", prefaces[target]))
            exchange(target, first_bytes, generator.choice((None, *outsiders)), noise)
            kind = generator.choice((HELLO, KEEP_ALIVE, JOIN_REQUEST, JOIN_RESPONSE, *MEMBERS_ONLY))
            garbage = (
                noise,
                mutated(generator, greeting),
                greeting + frame(kind, noise),
                greeting + struct.pack(">IB", generator.choice((1 << 30, 0xFFFFFFFF)), kind),
                greeting + mutated(generator, join_request(generator)),
                greeting + join_request(generator) * 20,
            )
            exchange(target, prefaces[target], invited, garbage[number % len(garbage)])
        load.wait_recovered()
        # Idle connections do not keep a member out.
        c = brokers.node(3)
        c.kill()
        c.start()
        load.wait_recovered()
    load.finish()
    assert len(a.status()["brokers"]) == 3
    a.busctl("topic", "delete", "--yes", cluster_load.TOPIC)
    for broker in brokers:
        broker.expect_restart()
    brokers.wait_healthy()


def test_shutdown(brokers):
    """The brokers shut down cleanly."""
    statuses = [broker.stop() for broker in brokers]
    assert not any(statuses)
