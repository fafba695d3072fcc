# SPDX-License-Identifier: Apache-2.0
"""Tests that a crash of busd leaves a line in the log, and ends the process with its signal."""

import ctypes
import fcntl
import os
import pathlib
import resource
import signal

import harness

RAFT_FLUSH = "before:fdatasync@raft/data.mdb:1:overflow"  # no other thread flushes that file


def no_core_dump():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def expect_report(busd, number, thread):
    assert busd.wait() == -number, busd.tail()
    line, *frames = busd.err().partition(" ERROR busd ")[2].splitlines()
    assert f"crashed with {number.name} " in line and f"in thread {thread}:" in line, line
    assert any("busd(+0x" in frame for frame in frames), frames


def signalled(bus, number, thread):
    """With a mapped log, the first handler of SIGBUS is that of libbus."""
    busd = bus.start(preexec=no_core_dump)
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="record\n")
    tasks = pathlib.Path(f"/proc/{busd.pid}/task")
    task = next(t for t in tasks.iterdir() if (t / "comm").read_text().strip() == thread)
    assert ctypes.CDLL(None).tgkill(busd.pid, int(task.name), number) == 0
    expect_report(busd, number, thread)


def test_sigsegv(bus):
    """SIGSEGV in the event loop is logged."""
    signalled(bus, signal.SIGSEGV, "busd")


def test_sigbus(bus):
    """SIGBUS outside the logs is logged."""
    signalled(bus, signal.SIGBUS, "busd")


def test_sigabrt(bus):
    """SIGABRT in a worker thread is logged."""
    signalled(bus, signal.SIGABRT, "busd-log-maint")


def stack_overflow(bus, rule, thread):
    when = bus.directory / "when"
    busd = bus.start(env=bus.environment(fault=rule, when=when), preexec=no_core_dump)
    when.touch()
    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket]
    bus.spawn([*busctl, "topic", "create", "t"], "busctl")
    expect_report(busd, signal.SIGSEGV, thread)


def test_overflow_in_event_loop(bus):
    """A stack overflow in the event loop is logged."""
    stack_overflow(bus, "main:accept:1:overflow", "busd")


def test_overflow_in_worker(bus):
    """A stack overflow in a worker is logged."""
    stack_overflow(bus, RAFT_FLUSH, "busd-consensus")


def test_full_pipe(bus):
    """A log that is not read does not keep the process alive."""
    reader, writer = os.pipe()
    busd = bus.start(
        "--set", "log.level=error", preexec=lambda: (no_core_dump(), os.dup2(writer, 2))
    )
    os.write(writer, bytes(fcntl.fcntl(reader, fcntl.F_GETPIPE_SZ)))
    busd.signal(signal.SIGSEGV)
    assert busd.wait() == -signal.SIGSEGV
