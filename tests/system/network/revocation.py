# SPDX-License-Identifier: Apache-2.0
"""Tests that a revocation reaches a client that has disconnected but kept its descriptors."""

import contextlib
import os
import shutil
import socket

import harness
import kafka_wire as wire
import pytest

ATTACH_PARTITION = 1000
READ, WRITE = 1, 2
SETTINGS = {**harness.SMALL_SEGMENTS, "socket.mode": "0666", "max.open.partitions": 2}

pytestmark = pytest.mark.root


def attach_as_nobody(bus, access):
    """Attaches t-0 and disconnects. Returns the active segment; closes the other descriptors."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(harness.TIMEOUT_S)
        os.seteuid(harness.NOBODY)
        try:
            client.connect(str(bus.socket))
        finally:
            os.seteuid(0)
        body = b"\0" + wire.attach("t", access)
        client.sendall(wire.Client.frame(ATTACH_PARTITION, 0, body))
        _, fds, _, _ = socket.recv_fds(client, 4096, 16)
    segment = os.fdopen(fds.pop(2 if access == READ else 4), "rb")
    for fd in fds:
        os.close(fd)
    return segment


@contextlib.contextmanager
def attached(access):
    """Yields a bus, and a function that tells whether a new record reaches the client's segment."""
    with harness.Bus(settings={**SETTINGS, "topic.access.direct": "*"}) as bus:
        os.chmod(bus.directory, 0o755)
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="first\n")
        with attach_as_nobody(bus, access) as segment:

            def sees(value):
                bus.busctl("produce", "t", stdin=f"{value}\n")
                return value.encode() in os.pread(segment.fileno(), 1 << 16, 0)

            yield bus, sees


def close_log(bus):
    for topic in "ab":
        bus.busctl("topic", "create", topic)
        bus.busctl("produce", topic, stdin="x\n")


def restart(bus):
    assert bus.stop() == 0
    bus.start()


def crash(bus):
    bus.kill()
    bus.start()


def deny(bus, access):
    """Removes the client's right, and waits for the revocation."""
    bus.busctl(
        "acl", "add", "-x", "nobody", "-d", "-t", "t", "-o", "read" if access == READ else "write"
    )
    bus.busd.wait_for_line("t-0: direct access was revoked")


def revoked(access, event):
    with attached(access) as (bus, sees):
        event(bus)
        deny(bus, access)
        assert not sees("secret")
        assert bus.busctl("consume", "-e", "t").stdout == "first\nsecret\n"


def test_disconnected_reader():
    """A revocation reaches a disconnected reader."""
    revoked(READ, lambda bus: None)


def test_disconnected_writer():
    """A revocation reaches a disconnected writer."""
    revoked(WRITE, lambda bus: None)


def test_closed_log():
    """A revocation takes effect after the log has been closed."""
    revoked(WRITE, close_log)


def test_restart():
    """A revocation takes effect after busd has been restarted."""
    revoked(READ, restart)


def test_crash():
    """A revocation takes effect after busd has crashed."""
    revoked(WRITE, crash)


def test_unaffected():
    """A change that keeps the right does not fence."""
    with attached(READ) as (bus, sees):
        restart(bus)
        bus.busctl("acl", "add", "-x", "nobody", "-t", "t", "-o", "read")
        assert sees("public") and "revoked" not in bus.busd.err(), bus.busd.tail()


def revoked_while_down(lose_grants):
    with attached(READ) as (bus, sees):
        assert bus.stop() == 0
        if lose_grants:
            shutil.rmtree(*bus.shm_directories())
        bus.settings["allow.everyone.if.no.acl.found"] = "false"
        bus.start()
        assert not sees("secret")


def test_revoked_while_down():
    """A right that is removed while busd is down is revoked."""
    revoked_while_down(False)


def test_revoked_without_shm():
    """A right that is removed while busd is down is revoked, even if /dev/shm is emptied."""
    revoked_while_down(True)


def test_retried():
    """A failed revocation does not expose later records.

    The revocation fails at first, because the next segment cannot be created."""
    with attached(READ) as (bus, sees):
        obstacle = bus.partition_dir("t") / f"{1:020}.log"
        obstacle.mkdir()
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "t", "-o", "read")
        bus.busd.wait_for_line("cannot revoke")
        bus.wait_problem("maintenance", text="right was revoked")
        obstacle.rmdir()
        bus.wait_problem("maintenance", False, text="right was revoked")
        assert not sees("secret")
