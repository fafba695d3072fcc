# SPDX-License-Identifier: Apache-2.0
"""Tests data transfer on a TLS listener. Encryption is done by OpenSSL or, if the tls module is
loaded, by the kernel, which allows sendfile(). tests/ktls.sh, run by hand, provides such a
machine.

See security.py for client certificates."""

import contextlib
import functools
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess

import certificates
import harness
import kafka_wire as wire
import pytest
import web

KERNEL_TLS = pathlib.Path("/proc/net/tls_stat")
BATCHES, BATCH_RECORDS, VALUE_BYTES = 24, 500, 800
FETCH_MAX_BYTES = 1 << 30
HANDSHAKES = 60  # below the HTTP listener's limit on connections
HOSTILE_CONFIGURATION = """
openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Groups = ffdhe2048:ffdhe8192:brainpoolP512r1
CipherString = DHE:kRSA:@SECLEVEL=0
SignatureAlgorithms = RSA+SHA1:RSA+SHA256
Protocol = -TLSv1.3
MaxProtocol = TLSv1.2
VerifyMode = Require
"""
SUITES = (
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-ECDSA-AES128-SHA256",
)
VERSIONS = {"TLS 1.2": ssl.TLSVersion.TLSv1_2, "TLS 1.3": ssl.TLSVersion.TLSv1_3}

pytestmark = pytest.mark.needs("openssl")


@functools.cache
def batches():
    """Python needs seconds for their checksums, so all cases use the same batches."""
    return [wire.batch([os.urandom(VALUE_BYTES)] * BATCH_RECORDS) for _ in range(BATCHES)]


@contextlib.contextmanager
def running_bus(segment_bytes=64 << 20, fault=None):
    """Starts busd with a plaintext and a TLS listener, and a topic t that exceeds the socket
    buffers. The fault is enabled by creating the file "armed"."""
    settings = {"listeners": "127.0.0.1:0,SSL://127.0.0.1:0", "log.segment.bytes": segment_bytes}
    with certificates.temporary_directory() as directory:
        certified = certificates.Authority(directory)
        with harness.Bus(settings=certified.settings(**settings)) as bus:
            bus.start(env=bus.environment(fault=fault, when=bus.directory / "armed"))
            bus.create_for_large_fetch("t")
            with wire.Client(bus.kafka()[0]) as client:
                for batch in batches():
                    client.produce("t", batch)
            yield bus, certified
            bus.expect_restart()


def data_is_intact(suite, version):
    """A client that is slower than busd gets exactly the same bytes as without TLS."""
    with running_bus() as (bus, certified):
        with wire.Client(bus.kafka()[0]) as client:
            expected = client.fetch("t", 0).raw
        assert len(expected) > BATCHES * BATCH_RECORDS * VALUE_BYTES
        options = {"version": version, "suite": suite, "receive_bytes": 1 << 16}
        with certified.client(bus.kafka()[1], **options) as client:
            assert suite in (None, client.socket.cipher()[0])
            for _ in range(3):
                assert client.fetch("t", 0).raw == expected
                assert client.brokers()


@pytest.mark.parametrize("suite", SUITES)
def test_data_arrives_intact(suite):
    """Data arrives intact with {suite}."""
    data_is_intact(suite, ssl.TLSVersion.TLSv1_2)


def test_data_arrives_intact_with_tls_1_3():
    """Data arrives intact with TLS 1.3."""
    data_is_intact(None, ssl.TLSVersion.TLSv1_3)


class BareReader:
    """The socket of a client of ktlsshim.so, which sends with TLS, and receives without it."""

    def __init__(self, encrypted):
        self.sendall, self.close = encrypted.sendall, encrypted.close
        self.encrypted = encrypted

    def recv(self, size):
        return socket.socket.recv(self.encrypted, size)


@pytest.mark.parametrize("kernel", ["this kernel", "an imitation of kernel TLS"])
def test_memory_topic_arrives_intact(kernel):
    """A slow client gets the exact bytes of a bounded memory topic, with {kernel}.

    busd reuses the files of such a topic, so it sends them from a buffer on its stack. That
    buffer has other contents by the time that a full socket accepts more."""
    is_imitated = kernel != "this kernel"
    with certificates.temporary_directory() as directory:
        certified = certificates.Authority(directory)
        settings = certified.settings(listeners="127.0.0.1:0,SSL://127.0.0.1:0")
        with harness.Bus(settings=settings) as bus:
            shim = {
                "LD_PRELOAD": str(harness.SHIM.with_name("ktlsshim.so")),
                "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
            }
            bus.start(env=bus.environment(extra=shim if is_imitated else {}))
            bus.busctl("topic", "create", "t", "--memory", "64m")
            with wire.Client(bus.kafka()[0]) as client:
                for batch in batches():
                    client.produce("t", batch)
                expected = client.fetch("t", 0).raw
            assert len(expected) > 1 << 20

            with certified.client(bus.kafka()[1], receive_bytes=1 << 12) as slow:
                if is_imitated:
                    bus.busd.wait_for_line("using kernel TLS")
                    slow.socket = BareReader(slow.socket)
                is_intact = slow.fetch("t", 0).raw == expected  # pytest need not show megabytes
                assert is_intact


def test_logs_encryption_mode():
    """The encryption mode is logged once."""
    with running_bus() as (bus, certified):
        for _ in range(2):
            with certified.client(bus.kafka()[1]) as client:
                assert client.brokers()
        mode = "using kernel TLS" if KERNEL_TLS.exists() else "encrypting in user space"
        assert re.findall(r"TLS: (.*), so batches", bus.busd.err()) == [mode], bus.busd.err()


@pytest.mark.parametrize("label", VERSIONS)
def test_logs_truncated_segment(label):
    """A truncated segment is logged, {label}.

    Truncates a closed segment, because busd would repair the size of the active one at once."""
    with running_bus(segment_bytes=9 << 20) as (bus, certified):
        with certified.client(
            bus.kafka()[1], version=VERSIONS[label], receive_bytes=1 << 16
        ) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=FETCH_MAX_BYTES))
            slow.read_exactly(1 << 16)
            os.truncate(min(bus.memory_partition_dir("t").glob("*.log")), 4096)
            assert slow.read_to_end() < 8 << 20
            bus.busd.wait_for_line(f"{slow.name()}.*segment file was truncated")


@pytest.mark.parametrize("label", VERSIONS)
def test_frees_closed_connections(label):
    """Closed connections are released, {label}.

    A disconnect without close_notify, or in the middle of a response, is not an error."""
    with running_bus() as (bus, certified):
        client = certified.client(bus.kafka()[1], version=VERSIONS[label], receive_bytes=1 << 16)
        assert client.brokers()
        client.close()
        client = certified.client(bus.kafka()[1], version=VERSIONS[label], receive_bytes=1 << 16)
        client.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=FETCH_MAX_BYTES))
        client.read_exactly(1 << 16)
        client.reset()
        harness.until(
            lambda: bus.json("status")[0]["connections"] == 1, "the connections to be released"
        )
        assert "closing connection" not in bus.busd.err(), bus.busd.err()


def client_hello():
    """Returns a ClientHello message."""
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), sent, server_hostname="localhost"
        ).do_handshake()
    return sent.read()


def cpu_ns(bus):
    """Returns the CPU time of the event loop, and that of all other threads."""
    tasks = pathlib.Path(f"/proc/{bus.busd.pid}/task").iterdir()
    times = {int(task.name): int((task / "schedstat").read_text().split()[0]) for task in tasks}
    return times.pop(bus.busd.pid), sum(times.values())


@pytest.fixture(scope="module")
def rsa_bus():
    """Starts busd with a Kafka and an HTTP listener, whose addresses it yields with the CA."""
    with certificates.temporary_directory() as directory:
        certified = certificates.Authority(directory)
        certificates.certificate(directory, "server", "/CN=localhost", certificates.RSA_KEY)
        (directory / "openssl.cnf").write_text(HOSTILE_CONFIGURATION)
        settings = {
            "listeners": "SSL://127.0.0.1:0",
            "http.listener": "https://127.0.0.1:0",
            "ssl.client.auth": "requested",
        }
        with harness.Bus(settings=certified.settings(**settings)) as bus:
            bus.start(env=bus.environment(extra={"OPENSSL_CONF": str(directory / "openssl.cnf")}))
            yield bus, certified, {"Kafka": bus.kafka()[0], "HTTP": web.address(bus)}
            assert bus.stop() == 0, bus.busd.tail()


def test_chains_are_limited(rsa_bus):
    """A long certificate chain is rejected."""
    bus, certified, addresses = rsa_bus
    directory, address = certified.directory, addresses["Kafka"]
    chain = (directory / "anna.pem").read_text() + 50 * (directory / "ca.pem").read_text()
    (directory / "long.pem").write_text(chain)
    shutil.copy(directory / "anna.key", directory / "long.key")
    with certified.client(address, "anna") as client:
        assert client.brokers()
    with contextlib.suppress(OSError), certified.client(address, "long"):
        pass
    bus.busd.wait_for_line("the limit for a certificate chain is 16 KiB")


@pytest.mark.parametrize("listener", ["Kafka", "HTTP"])
def test_algorithms_are_fixed(rsa_bus, listener):
    """openssl.cnf changes no algorithm, {listener}."""
    _, _, addresses = rsa_bus
    address = addresses[listener]

    def connects(*options):
        command = ["openssl", "s_client", "-connect", "{}:{}".format(*address), *options]
        environment = {**os.environ, "OPENSSL_CONF": os.devnull}
        done = subprocess.run(command, input=b"", capture_output=True, env=environment, check=False)
        return done.returncode == 0

    assert connects("-tls1_3", "-groups", "X25519")
    assert connects("-tls1_3", "-groups", "ffdhe2048:P-256")  # after a HelloRetryRequest
    assert connects("-tls1_2", "-cipher", "ECDHE-RSA-AES128-GCM-SHA256")
    assert not connects("-tls1_3", "-groups", "ffdhe2048")
    assert not connects("-tls1_2", "-cipher", "DHE:kRSA")
    assert not connects("-tls1_2", "-groups", "brainpoolP512r1:sect571r1")
    assert not connects("-tls1_2", "-cipher", "ALL:@SECLEVEL=0", "-sigalgs", "RSA+SHA1")


@pytest.mark.parametrize("listener", ["Kafka", "HTTP"])
def test_handshakes_leave_the_loop(rsa_bus, listener):
    """Handshakes on a thread, {listener}.

    Every client of a burst is served, and the event loop does not do the work."""
    bus, _, addresses = rsa_bus
    address, hello = addresses[listener], client_hello()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(wire.Client(address)) for _ in range(HANDSHAKES)]
        before = cpu_ns(bus)
        for client in clients:
            client.socket.sendall(hello)
        assert all(client.read_exactly(1) == b"\x16" for client in clients)
        loop, others = (b - a for a, b in zip(before, cpu_ns(bus)))
    assert loop < others, (loop, others)


def test_key_update():
    """A client can request a key update.

    With kernel TLS it has to reconnect instead."""
    with running_bus() as (bus, certified):
        host, port = bus.kafka()[1]
        command = [
            "openssl",
            "s_client",
            "-connect",
            f"{host}:{port}",
            "-CAfile",
            certified.directory / "ca.pem",
        ]
        client = bus.spawn(command, "openssl", stdin=subprocess.PIPE)
        client.wait_for_line("Verify return code: 0")
        for n in range(1, 4):
            client.popen.stdin.write(b"K\n")
            client.popen.stdin.flush()
            client.until(lambda p, n=n: p.err().count("KEYUPDATE") == n, "new keys")
            client.popen.stdin.write(
                wire.Client.frame(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=FETCH_MAX_BYTES))
            )
            client.popen.stdin.flush()
            if KERNEL_TLS.exists():
                bus.busd.wait_for_line("closing connection: TLS: the client requested a key update")
                return
            total = n * BATCHES * BATCH_RECORDS * VALUE_BYTES
            client.until(lambda p, total=total: p.out_path.stat().st_size > total, "a response")


def unread_bytes(port):
    """Returns the bytes that wait in the connected sockets of a local port."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    queues = [row[4] for row in rows if row[1].endswith(f":{port:04X}") and row[3] == "01"]
    return sum(int(queue.split(":")[1], 16) for queue in queues)


@pytest.mark.skipif(KERNEL_TLS.exists(), reason="kernel TLS does not support key updates")
@pytest.mark.parametrize("listener", ["Kafka", "HTTP"])
def test_request_after_key_update(rsa_bus, listener):
    """A request that is read together with a key update gets its response, {listener}."""
    bus, _, addresses = rsa_bus
    host, port = addresses[listener]
    request, expected = {
        "Kafka": (wire.Client.frame(wire.API_VERSIONS, 0, b"", 0x41424344, "x" * 100), b"ABCD"),
        "HTTP": (b"GET /%s HTTP/1.1\r\nHost: localhost\r\n\r\n" % (b"x" * 100), b"HTTP/1.1 4"),
    }[listener]
    command = ["openssl", "s_client", "-connect", f"{host}:{port}"]
    client = bus.spawn(command, f"openssl-{listener}", stdin=subprocess.PIPE)

    def send(text):
        client.popen.stdin.write(text)
        client.popen.stdin.flush()

    def has_responses(count):
        return client.out_path.read_bytes().partition(b"Verify return")[2].count(expected) >= count

    send(request)  # after its response, busd has completed the handshake
    client.until(lambda _: has_responses(1), "the first response")
    with bus.paused():
        send(b"k\n")
        client.until(lambda p: "KEYUPDATE" in p.err(), "new keys")
        send(request)
        client.until(lambda _: unread_bytes(port) > len(request), "the request in the socket")

    client.until(lambda _: has_responses(2), "the second response")
    client.popen.stdin.close()


@pytest.mark.skipif(not KERNEL_TLS.exists(), reason="the kernel's tls module is not loaded")
@pytest.mark.needs("strace")
def test_kernel_encrypts():
    """The kernel encrypts, and no batch is copied.

    Batches go from the file to the socket: busd neither reads nor writes them."""
    with running_bus() as (bus, certified):
        with certified.client(bus.kafka()[1]) as client:
            response, moved = bus.trace_io(lambda: client.fetch("t", 0))
        sent = BATCHES * BATCH_RECORDS * VALUE_BYTES
        by_kernel = sum(n for name, n in moved if name == "sendfile")
        copied = sum(n for _, n in moved) - by_kernel
        assert by_kernel >= sent and len(response.raw) > sent, moved
        assert copied < sent // 100, moved
