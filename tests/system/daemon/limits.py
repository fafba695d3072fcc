# SPDX-License-Identifier: Apache-2.0
"""Limits: descriptors, mappings, connections, permissions and interruption.

New work is rejected with a helpful message, running work continues, and everything recovers. See
bad_input.py for invalid requests."""

import os
import resource
import signal
import socket
import struct

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
KEPT = "one\ntwo\nthree\n"


def expect_failure(done, code, *words):
    """Asserts the exit code and a regular error message, not a crash, that contains all `words`."""
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == code and not missing, (code, missing, done)
    assert done.stderr.startswith("busctl") or done.stderr.startswith("busd"), done


def start_bus(**settings):
    """Starts a bus with a topic whose records must survive the test."""
    bus = harness.Bus(settings={**harness.SMALL_SEGMENTS, **settings})
    bus.start()
    bus.busctl("topic", "create", "kept", "-p", "2")
    bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)
    return bus


def expect_healthy(bus, pid):
    """Asserts that the same busd still runs and has lost no records."""
    assert bus.busd.alive() and bus.busd.pid == pid, bus.busd.tail()
    assert bus.busctl("consume", "-e", "kept").stdout == KEPT


@pytest.fixture
def bus():
    """A running bus of the case's own, which must be healthy afterwards."""
    with start_bus() as started:
        pid = started.busd.pid
        yield started
        expect_healthy(started, pid)
        assert started.stop() == 0, started.busd.tail()


@pytest.mark.root
def test_unauthorized(bus):
    """A topic without permission.

    Access is checked per topic, for the user that the kernel reports."""
    bus.busctl("topic", "create", "closed", "-c", "access.read=self", "-c", "access.write=self")
    os.chmod(bus.directory, 0o755)
    other_user = [bus.program("busctl"), "--socket", bus.socket]
    for command in (["produce", "closed"], ["consume", "-e", "closed"]):
        done = bus.run(*other_user, *command, stdin="x\n", preexec=harness.drop_root)
        expect_failure(done, 1, "closed")
        assert "access." in done.stderr or "permission" in done.stderr, done
    # In an open topic, the other user's records transparently go via the broker.
    done = bus.run(
        *other_user, "produce", "-p", "1", "kept", stdin="via-broker\n", preexec=harness.drop_root
    )
    assert done.returncode == 0, done
    assert bus.busctl("consume", "-p", "1", "-e", "kept").stdout == "via-broker\n"
    done = bus.run(*other_user, "topic", "delete", "kept", preexec=harness.drop_root)
    expect_failure(done, 1, "not authorized to delete topic kept", "ACL for Delete", "super.users")
    done = bus.run(*other_user, "consume", "-p", "1", "-e", "kept", preexec=harness.drop_root)
    assert done.stdout == "via-broker\n", done
    bus.busctl("topic", "delete", "closed")
    bus.busctl("topic", "delete", "kept")
    bus.busctl("topic", "create", "kept", "-p", "2")
    bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)


def test_compacted_without_key(bus):
    """A record without a key in a compacted topic."""
    bus.busctl("topic", "create", "table", "-c", "cleanup.policy=compact")
    for direct in ("auto", "never"):
        done = bus.busctl(
            "produce", "-X", f"direct={direct}", "table", stdin="no key\n", check=False
        )
        expect_failure(done, 1, "table", "key")
    bus.busctl("produce", "-k", ":", "table", stdin="k:v\n")
    assert bus.busctl("consume", "-e", "table").stdout == "v\n"


def limit_files(count):
    def preexec():
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, count))

    return preexec


def test_client_descriptors():
    """A client runs out of descriptors."""
    with start_bus() as bus:
        bus.busctl("topic", "create", "wide", "-p", "64")
        bus.busctl("produce", "-p", "63", "wide", stdin="far\n")
        # Partitions need no descriptors, but this leaves no room to receive those of the first.
        done = bus.busctl("consume", "-e", "wide", check=False, preexec=limit_files(7))
        expect_failure(done, 1, "wide")
        assert "ulimit -n" in done.stderr or "open files" in done.stderr, done
        few = None if harness.is_on_overlayfs() else limit_files(40)
        assert bus.busctl("consume", "-e", "wide", preexec=few).stdout == "far\n"
        expect_healthy(bus, bus.busd.pid)


def test_busd_descriptors():
    """busd runs out of descriptors.

    Without free descriptors, busd rejects new work, keeps serving attached clients, and
    recovers."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start(preexec=limit_files(64))
        bus.busctl("topic", "create", "kept", "-p", "2")
        bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)
        producer = bus.worker(
            "produce", "kept", 1, 0, "acks=1", "worker.partition=1", "worker.pause_us=1000"
        )
        producer.wait_for_lines("ack", 1)
        idle = []
        for _ in range(100):
            one = socket.socket(socket.AF_UNIX)
            one.setblocking(False)
            try:
                one.connect(str(bus.socket))
            except BlockingIOError:
                one.close()
                break
            idle.append(one)
        producer.wait_for_lines("ack", 50)
        assert bus.busd.alive(), bus.busd.tail()
        for one in idle:
            one.close()
        harness.until(
            lambda: bus.busctl("status", check=False).returncode == 0, "busd to respond again"
        )
        assert producer.stop() == 0, producer.tail()
        assert bus.busctl("consume", "-p", "0", "-e", "kept").stdout == KEPT
        assert bus.stop() == 0, bus.busd.tail()


def test_mappings():
    """A client runs out of mappings.

    A client that cannot create more mappings reports the relevant limits."""
    with start_bus() as bus:
        fault = "before:mmap@/topics/:1+:ENOMEM"
        done = bus.busctl("consume", "-e", "kept", check=False, env=bus.environment(fault=fault))
        expect_failure(done, 1, "kept", "ulimit -v", "vm.max_map_count")
        expect_healthy(bus, bus.busd.pid)


def test_attached_partitions():
    """Too many attached partitions.

    A connection can attach a limited number of partitions, and the error names the setting."""
    with start_bus(**{"client.max.attached": 2}) as bus:
        bus.busctl("topic", "create", "wide", "-p", "3")
        done = bus.busctl("consume", "-e", "wide", check=False)
        expect_failure(done, 1, "wide-2", "client.max.attached")
        expect_healthy(bus, bus.busd.pid)


def test_large_requests():
    """Requests above busd's size limit.

    A record above busd's request limit is not sent. Smaller records are split across batches."""
    with start_bus(**{"socket.request.max.bytes": 65536}) as bus:
        bus.busctl("topic", "create", "large")
        large = "x" * 100000 + "\n"
        done = bus.busctl("produce", "-X", "direct=never", "large", stdin=large, check=False)
        expect_failure(done, 1, "large-0", "65536", "socket.request.max.bytes")
        bus.busctl("produce", "large", stdin=large)
        small = "y" * 1000 + "\n"
        bus.busctl(
            "produce", "-X", "direct=never", "-X", "batch.size=1m", "large", stdin=small * 200
        )
        assert bus.busctl("consume", "-e", "large").stdout == large + small * 200
        with socket.socket(socket.AF_UNIX) as raw:
            raw.connect(str(bus.socket))
            raw.sendall(struct.pack(">i", 65537))
            assert raw.recv(1) == b""
        bus.busd.wait_for_line("frame of 65537 bytes exceeds the limit of 65536")
        expect_healthy(bus, bus.busd.pid)


@pytest.mark.parametrize("direct", ["never", "auto"])
def test_unpacked_size(direct):
    """A compressed record is limited by its size before compression, with direct={direct}."""
    with start_bus(**{"socket.request.max.bytes": 100000}) as bus:
        bus.busctl("topic", "create", "packed")
        produce = ("produce", "-X", f"direct={direct}", "-X", "compression.type=zstd", "packed")
        fits, exceeds = "x" * 99900 + "\n", "y" * 100000 + "\n"
        bus.busctl(*produce, stdin=fits)
        done = bus.busctl(*produce, stdin=exceeds, check=False)
        expect_failure(done, 1, "packed-0", "100000", "socket.request.max.bytes")

        bus.busctl("config", "set", "socket.request.max.bytes=200000")
        bus.busctl(*produce, stdin=exceeds)
        assert bus.busctl("consume", "-e", "packed").stdout == fits + exceeds


def test_lowered_request_limit():
    """The request size limit is lowered by a restart.

    If busd restarts with a lower limit, the producer reports the limit, not just a
    disconnect."""
    with start_bus() as bus:
        bus.busctl("topic", "create", "lowered")
        path = bus.directory / "pipe"
        os.mkfifo(path)
        command = [BUSCTL, "--socket", bus.socket, "produce", "-X", "direct=never", "lowered", path]
        process = bus.spawn(command, "produce", env=bus.environment())
        with open(path, "w", encoding="ascii") as pipe:
            pipe.write("x" * 100000 + "\n")
            pipe.flush()
            harness.until(
                lambda: bus.partitions("lowered")[0]["end_offset"] == 1, "the record to arrive"
            )
            assert bus.stop() == 0, bus.busd.tail()
            bus.settings["socket.request.max.bytes"] = 65536
            bus.start()
            pipe.write("y" * 100000 + "\n")
        assert process.wait() == 1, process.tail()
        assert "socket.request.max.bytes" in process.err(), process.tail()
        expect_healthy(bus, bus.busd.pid)


def test_too_many_connections():
    """Too many connections."""
    if os.geteuid() != 0:
        pytest.skip("administrators have no limit, and switching users requires root")
    with start_bus(**{"max.connections": 10}) as bus:
        status = bus.program("busctl"), "--socket", bus.socket, "status"
        idle = []
        for _ in range(10):
            idle.append(socket.socket(socket.AF_UNIX))
            with harness.as_user(harness.NOBODY):
                idle[-1].connect(str(bus.socket))
        expect_failure(bus.run(*status, preexec=harness.drop_root), 1, str(bus.socket))
        for one in idle:
            one.close()
        harness.until(
            lambda: bus.run(*status, preexec=harness.drop_root).returncode == 0,
            "a free connection slot",
        )
        expect_healthy(bus, bus.busd.pid)


def test_busctl_is_interrupted():
    """busctl is interrupted.

    After SIGINT during a long produce, the records already sent are in the log."""
    with start_bus() as bus:
        bus.busctl("topic", "create", "cut")
        path = bus.directory / "endless"
        os.mkfifo(path)
        process = bus.spawn(
            [BUSCTL, "--socket", bus.socket, "produce", "cut", path],
            "produce",
            env=bus.environment(),
        )
        with open(path, "w", encoding="ascii") as pipe:
            pipe.write("sent\n" * 10)
            pipe.flush()
            harness.until(
                lambda: bus.partitions("cut")[0]["end_offset"] == 10, "the records to arrive"
            )
            process.signal(signal.SIGINT)
            process.wait()
        assert bus.busctl("consume", "-e", "cut").stdout == "sent\n" * 10
        expect_healthy(bus, bus.busd.pid)
