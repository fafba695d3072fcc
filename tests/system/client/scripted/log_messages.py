# SPDX-License-Identifier: Apache-2.0
"""What a program without a log callback prints, and that the printing never stops it.

The program is tests/system/client/scripted/program.c."""

import contextlib
import os
import re
import select
import socket
import termios
import time

import harness
import pytest
from scripted_client import Client

FAILED = re.compile(
    r"shmbus: (?:\((\d+) similar omitted\) |\(delayed\) )?t-\d+: records have failed: "
)
OUTAGE_S = 5  # LOG_OUTAGE_MS


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        shared.start()
        shared.busctl("topic", "create", "t", "-p", 8, "-c", "message.timestamp.after.max.ms=60000")
        yield shared


def test_limit(bus):
    """Repeated errors take few lines, and the close says how many were omitted."""
    client = Client(bus)
    assert client.run("invalid", 100) == 100
    lines = client.end()
    assert sum(1 + int(FAILED.match(line)[1] or 0) for line in lines) == 100, lines
    assert len(lines) < 8, lines


def test_silence(bus):
    """bus_on_log() with NULL ends the printing."""
    client = Client(bus)
    client.run("silence")
    assert client.run("invalid", 5) == 5
    assert client.end() == []


def test_quick_restart(bus):
    """A producer and a consumer print nothing while busd restarts."""
    client = Client(bus, "group.id=g", "auto.offset.reset=earliest", "auto.commit.interval.ms=0")
    assert client.run("send", 0, 1) == 0 and client.run("poll", -1) == 1

    began = time.monotonic()
    assert bus.stop() == 0, bus.busd.tail()
    client.wait_connected(False)
    assert client.run("send", 0, 1) == 0
    client.run("poll", 200)  # tries to commit the first record
    bus.start()
    assert client.run("flush", -1) == 0

    # On an overloaded host, the restart is an outage.
    lines = client.end()
    assert lines == [] or time.monotonic() - began >= OUTAGE_S, lines


def fill(fd):
    os.set_blocking(fd, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(fd, b"\n" * 4096)
    os.set_blocking(fd, True)


def test_blocked_stderr(bus):
    """A full pipe or socket, or a stopped terminal, gets the count of its lines later."""
    pipe, terminal = os.pipe(), os.openpty()
    sockets = [end.detach() for end in socket.socketpair()]
    fill(pipe[1])
    fill(sockets[1])
    termios.tcflow(terminal[1], termios.TCOOFF)

    streams = pipe, sockets, terminal
    clients = [Client(bus, stderr=writing) for _, writing in streams]
    assert [client.run("invalid", 7) for client in clients] == [7, 7, 7]
    assert all(os.get_blocking(writing) for _, writing in streams)
    termios.tcflow(terminal[1], termios.TCOON)

    # The programs make no further call, so the library's thread must print the count.
    printed = {reading: b"" for reading, _ in streams}

    def have_counts():
        for reading in select.select(list(printed), [], [], 0)[0]:
            printed[reading] += os.read(reading, 1 << 20)
        return all(b"(6 similar omitted)" in text for text in printed.values())

    harness.until(have_counts, "the counts", detail=lambda: [t.strip() for t in printed.values()])
    for fd in *pipe, *sockets, *terminal:
        os.close(fd)


def test_closed_stderr(bus):
    """A pipe without a reader does not kill the program."""
    reading, writing = os.pipe()
    os.close(reading)
    client = Client(bus, stderr=writing)
    os.close(writing)

    assert client.run("invalid", 5) == 5
    client.end()  # this prints on the program's own thread, where SIGPIPE is not blocked
