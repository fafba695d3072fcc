# SPDX-License-Identifier: Apache-2.0
"""Fault F12 and other limits: descriptors, mappings, connections, permissions and interruption.

New work is rejected with a helpful message, running work continues, and everything recovers. See
bad_input.py for invalid requests."""

import os
import resource
import signal
import socket
import struct

import harness
import tap

BUSCTL = harness.BUILD / "tools/busctl/busctl"
KEPT = "one\ntwo\nthree\n"


def fails(done, code, *words):
    """Asserts the exit code and a regular error message, not a crash, that contains all `words`."""
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == code and not missing, (code, missing, done)
    assert done.stderr.startswith("busctl") or done.stderr.startswith("busd"), done


def started(**settings):
    """Starts a bus with a topic whose records must survive the test."""
    bus = harness.Bus(settings={**harness.SMALL, **settings})
    bus.start()
    bus.busctl("topic", "create", "kept", "-p", "2")
    bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)
    return bus


def unharmed(bus, pid):
    """Asserts that the same busd still runs and has lost no records."""
    assert bus.busd.alive() and bus.busd.pid == pid, bus.busd.tail()
    assert bus.busctl("consume", "-e", "kept").stdout == KEPT


def shared(function):
    """Runs a case on its own bus, which must be healthy afterwards."""

    def case():
        with started() as bus:
            pid = bus.busd.pid
            function(bus)
            unharmed(bus, pid)
            assert bus.stop() == 0, bus.busd.tail()

    return case


@shared
def not_allowed(bus):
    """Access is checked per topic, for the user that the kernel reports."""
    if os.geteuid() != 0:
        raise tap.Skip("switching users requires root")
    bus.busctl("topic", "create", "closed", "-c", "access.read=self", "-c", "access.write=self")
    os.chmod(bus.folder, 0o755)
    stranger = [bus.program("busctl"), "--socket", bus.socket]
    for command in (["produce", "closed"], ["consume", "-e", "closed"]):
        done = bus.run(*stranger, *command, stdin="x\n", preexec=harness.drop_root)
        fails(done, 1, "closed")
        assert "access." in done.stderr or "permission" in done.stderr, done
    # In an open topic, the other user's records transparently go via the broker.
    done = bus.run(*stranger, "produce", "-p", "1", "kept", stdin="mediated\n", preexec=harness.drop_root)
    assert done.returncode == 0, done
    assert bus.busctl("consume", "-p", "1", "-e", "kept").stdout == "mediated\n"
    done = bus.run(*stranger, "topic", "delete", "kept", preexec=harness.drop_root)
    fails(done, 1, "may not delete topic kept", "access rule for Delete", "super.users")
    done = bus.run(*stranger, "consume", "-p", "1", "-e", "kept", preexec=harness.drop_root)
    assert done.stdout == "mediated\n", done
    bus.busctl("topic", "delete", "closed")
    bus.busctl("topic", "delete", "kept")
    bus.busctl("topic", "create", "kept", "-p", "2")
    bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)


@shared
def compacted_without_key(bus):
    bus.busctl("topic", "create", "table", "-c", "cleanup.policy=compact")
    for way in ("auto", "never"):
        done = bus.busctl("produce", "-X", f"direct={way}", "table", stdin="no key\n", check=False)
        fails(done, 1, "table", "key")
    bus.busctl("produce", "-k", ":", "table", stdin="k:v\n")
    assert bus.busctl("consume", "-e", "table").stdout == "v\n"


def limit_files(count):
    def preexec():
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, count))

    return preexec


def few_descriptors_of_a_client():
    with started() as bus:
        bus.busctl("topic", "create", "wide", "-p", "64")
        bus.busctl("produce", "-p", "63", "wide", stdin="far\n")
        done = bus.busctl("consume", "-e", "wide", check=False, preexec=limit_files(40))
        fails(done, 1, "wide")
        assert "ulimit -n" in done.stderr or "open files" in done.stderr, done
        assert bus.busctl("consume", "-e", "wide").stdout == "far\n"
        unharmed(bus, bus.busd.pid)


def few_descriptors_of_busd():
    """Without free descriptors, busd rejects new work, keeps serving attached clients, and
    recovers."""
    with harness.Bus(settings=harness.SMALL) as bus:
        bus.start(preexec=limit_files(64))
        bus.busctl("topic", "create", "kept", "-p", "2")
        bus.busctl("produce", "-p", "0", "kept", stdin=KEPT)
        producer = bus.worker("produce", "kept", 1, 0, "acks=1", "worker.partition=1", "worker.pause_us=1000")
        producer.told("ack", 1)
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
        producer.told("ack", 50)
        assert bus.busd.alive(), bus.busd.tail()
        for one in idle:
            one.close()
        harness.until(lambda: bus.busctl("status", check=False).returncode == 0, "busd to respond again")
        assert producer.stop() == 0, producer.tail()
        assert bus.busctl("consume", "-p", "0", "-e", "kept").stdout == KEPT
        assert bus.stop() == 0, bus.busd.tail()


def mappings():
    """A client that cannot create more mappings reports the relevant limits."""
    with started() as bus:
        fault = "before:mmap@/topics/:1+:ENOMEM"
        done = bus.busctl("consume", "-e", "kept", check=False, env=bus.environment(fault=fault))
        fails(done, 1, "kept", "ulimit -v", "vm.max_map_count")
        unharmed(bus, bus.busd.pid)


def attached_partitions():
    """A connection can attach a limited number of partitions, and the error names the setting."""
    with started(**{"client.max.attached": 2}) as bus:
        bus.busctl("topic", "create", "wide", "-p", "3")
        done = bus.busctl("consume", "-e", "wide", check=False)
        fails(done, 1, "wide-2", "client.max.attached")
        unharmed(bus, bus.busd.pid)


def large_requests():
    """A record above busd's request limit is not sent. Smaller records are split across batches."""
    with started(**{"socket.request.max.bytes": 65536}) as bus:
        bus.busctl("topic", "create", "large")
        large = "x" * 100000 + "\n"
        done = bus.busctl("produce", "-X", "direct=never", "large", stdin=large, check=False)
        fails(done, 1, "large-0", "65536", "socket.request.max.bytes")
        bus.busctl("produce", "large", stdin=large)
        small = "y" * 1000 + "\n"
        bus.busctl("produce", "-X", "direct=never", "-X", "batch.size=1m", "large", stdin=small * 200)
        assert bus.busctl("consume", "-e", "large").stdout == large + small * 200
        with socket.socket(socket.AF_UNIX) as raw:
            raw.connect(str(bus.socket))
            raw.sendall(struct.pack(">i", 65537))
            assert raw.recv(1) == b""
        bus.busd.line("a frame of 65537 bytes; at most 65536")
        unharmed(bus, bus.busd.pid)


def lowered_requests():
    """If busd restarts with a lower limit, the producer reports the limit, not just a
    disconnect."""
    with started() as bus:
        bus.busctl("topic", "create", "lowered")
        path = bus.folder / "pipe"
        os.mkfifo(path)
        command = [BUSCTL, "--socket", bus.socket, "produce", "-X", "direct=never", "lowered", path]
        process = bus.spawn(command, "produce", env=bus.environment())
        with open(path, "w", encoding="ascii") as pipe:
            pipe.write("x" * 100000 + "\n")
            pipe.flush()
            harness.until(lambda: bus.partitions("lowered")[0]["end_offset"] == 1, "the record to arrive")
            assert bus.stop() == 0, bus.busd.tail()
            bus.settings["socket.request.max.bytes"] = 65536
            bus.start()
            pipe.write("y" * 100000 + "\n")
        assert process.wait() == 1, process.tail()
        assert "socket.request.max.bytes" in process.err(), process.tail()
        unharmed(bus, bus.busd.pid)


def too_many_connections():
    with started(**{"max.connections": 10}) as bus:
        idle = []
        for _ in range(10):
            idle.append(socket.socket(socket.AF_UNIX))
            idle[-1].connect(str(bus.socket))
        done = bus.busctl("status", check=False)
        fails(done, 1, str(bus.socket))
        for one in idle:
            one.close()
        harness.until(lambda: bus.busctl("status", check=False).returncode == 0, "a free connection slot")
        unharmed(bus, bus.busd.pid)


def busctl_is_interrupted():
    """After SIGINT during a long produce, the records already sent are in the log."""
    with started() as bus:
        bus.busctl("topic", "create", "cut")
        path = bus.folder / "endless"
        os.mkfifo(path)
        process = bus.spawn([BUSCTL, "--socket", bus.socket, "produce", "cut", path], "produce", env=bus.environment())
        with open(path, "w", encoding="ascii") as pipe:
            pipe.write("sent\n" * 10)
            pipe.flush()
            harness.until(lambda: bus.partitions("cut")[0]["end_offset"] == 10, "the records to arrive")
            process.signal(signal.SIGINT)
            process.wait()
        assert bus.busctl("consume", "-e", "cut").stdout == "sent\n" * 10
        unharmed(bus, bus.busd.pid)


for name, function in (
    ("a topic without permission", not_allowed),
    ("a record without a key in a compacted topic", compacted_without_key),
    ("a client runs out of descriptors", few_descriptors_of_a_client),
    ("busd runs out of descriptors", few_descriptors_of_busd),
    ("a client runs out of mappings", mappings),
    ("too many attached partitions", attached_partitions),
    ("requests above busd's size limit", large_requests),
    ("the request size limit is lowered by a restart", lowered_requests),
    ("too many connections", too_many_connections),
    ("busctl is interrupted", busctl_is_interrupted),
):
    tap.run(name, function)
tap.done()
