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
import select
import shutil
import signal
import ssl
import subprocess

import certificates
import harness
import kafka_wire as wire
import tap

KERNEL_TLS = pathlib.Path("/proc/net/tls_stat")
BATCHES, BATCH_RECORDS, VALUE_BYTES = 24, 500, 800
FETCH_MAX_BYTES = 1 << 30
HANDSHAKES = 400
VERSIONS = {"TLS 1.2": ssl.TLSVersion.TLSv1_2, "TLS 1.3": ssl.TLSVersion.TLSv1_3}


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
            bus.busctl("topic", "create", "t")
            with wire.Client(bus.kafka()[0]) as client:
                for batch in batches():
                    client.produce("t", batch)
            yield bus, certified
            assert bus.stop() == 0, bus.busd.tail()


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


def logs_encryption_mode():
    with running_bus() as (bus, certified):
        for _ in range(2):
            with certified.client(bus.kafka()[1]) as client:
                assert client.brokers()
        mode = "using kernel TLS" if KERNEL_TLS.exists() else "encrypting in user space"
        assert re.findall(r"TLS: (.*), so batches", bus.busd.err()) == [mode], bus.busd.err()


def logs_truncated_segment(version):
    """Truncates a closed segment, because busd would repair the size of the active one at once."""
    with running_bus(segment_bytes=9 << 20) as (bus, certified):
        with certified.client(bus.kafka()[1], version=version, receive_bytes=1 << 16) as slow:
            slow.send(wire.FETCH, 4, wire.fetch("t", 0, 0, max_bytes=FETCH_MAX_BYTES))
            slow.read_exactly(1 << 16)
            os.truncate(min(bus.partition_dir("t").glob("*.log")), 4096)
            assert slow.read_to_end() < 8 << 20
            bus.busd.wait_for_line(f"{slow.name()}.*segment file was truncated")


def frees_closed_connections(version):
    """A disconnect without close_notify, or in the middle of a response, is not an error."""
    with running_bus() as (bus, certified):
        client = certified.client(bus.kafka()[1], version=version, receive_bytes=1 << 16)
        assert client.brokers()
        client.close()
        client = certified.client(bus.kafka()[1], version=version, receive_bytes=1 << 16)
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


def handshakes_are_fair():
    """Many concurrent handshakes do not delay an established connection."""
    with running_bus(fault="before:sendmsg:1:stop") as (bus, _), contextlib.ExitStack() as stack:
        established = stack.enter_context(wire.Client(bus.kafka()[0]))
        assert established.brokers()
        address, hello = bus.kafka()[1], client_hello()
        clients = [stack.enter_context(wire.Client(address)) for _ in range(HANDSHAKES)]
        bus.json("status")  # all connections have been accepted
        bus.busd.signal(signal.SIGSTOP)
        bus.busd.wait_stopped()
        for client in clients:
            client.socket.sendall(hello)
        established.send(wire.API_VERSIONS, 0, b"")
        # OpenSSL uses write(), so the next sendmsg() is for the established client
        (bus.directory / "armed").touch()
        bus.busd.signal(signal.SIGCONT)
        harness.until((bus.directory / "faults").exists, "the response to the established client")
        bus.busd.wait_stopped()
        completed = len(select.select([client.socket for client in clients], [], [], 0)[0])
        bus.busd.signal(signal.SIGCONT)
        established.receive()
        assert completed < HANDSHAKES // 2, completed
        # Every handshake is served eventually.
        assert all(client.read_exactly(1) for client in clients)


def key_update():
    """A client may request a key update at any time. With kernel TLS it has to reconnect
    instead."""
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


def kernel_encrypts():
    """Batches go from the file to the socket: busd neither reads nor writes them."""
    with running_bus() as (bus, certified):
        with certified.client(bus.kafka()[1]) as client:
            response, moved = bus.trace_io(lambda: client.fetch("t", 0))
        sent = BATCHES * BATCH_RECORDS * VALUE_BYTES
        by_kernel = sum(n for name, n in moved if name == "sendfile")
        copied = sum(n for _, n in moved) - by_kernel
        assert by_kernel >= sent and len(response.raw) > sent, moved
        assert copied < sent // 100, moved


SUITES = (
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-ECDSA-AES128-SHA256",
)

if not shutil.which("openssl"):
    tap.missing_dependency("TLS", "openssl")
    tap.done()
for suite in SUITES:
    tap.run(f"data arrives intact with {suite}", data_is_intact, suite, ssl.TLSVersion.TLSv1_2)
tap.run("data arrives intact with TLS 1.3", data_is_intact, None, ssl.TLSVersion.TLSv1_3)
tap.run("the encryption mode is logged once", logs_encryption_mode)
for label, version in VERSIONS.items():
    tap.run(f"a truncated segment is logged, {label}", logs_truncated_segment, version)
    tap.run(f"closed connections are released, {label}", frees_closed_connections, version)
tap.run("concurrent handshakes do not block other clients", handshakes_are_fair)
tap.run("a client can request a key update", key_update)
if KERNEL_TLS.exists():
    tap.run("the kernel encrypts, and no batch is copied", kernel_encrypts, needs=["strace"])
else:
    tap.skip("the kernel encrypts, and no batch is copied", "the kernel's tls module is not loaded")
tap.done()
