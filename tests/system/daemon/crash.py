# SPDX-License-Identifier: Apache-2.0
"""Tests that a crash of busd leaves a line in the log, and ends the process with its signal."""

import ctypes
import fcntl
import os
import pathlib
import resource
import signal

import harness
import tap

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


def stack_overflow(bus, rule, thread):
    when = bus.directory / "when"
    busd = bus.start(env=bus.environment(fault=rule, when=when), preexec=no_core_dump)
    when.touch()
    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket]
    bus.spawn([*busctl, "topic", "create", "t"], "busctl")
    expect_report(busd, signal.SIGSEGV, thread)


def full_pipe(bus):
    reader, writer = os.pipe()
    busd = bus.start(
        "--set", "log.level=error", preexec=lambda: (no_core_dump(), os.dup2(writer, 2))
    )
    os.write(writer, bytes(fcntl.fcntl(reader, fcntl.F_GETPIPE_SZ)))
    busd.signal(signal.SIGSEGV)
    assert busd.wait() == -signal.SIGSEGV


for name, function, *arguments in (
    ("SIGSEGV in the event loop", signalled, signal.SIGSEGV, "busd"),
    ("SIGBUS outside the logs", signalled, signal.SIGBUS, "busd"),
    ("SIGABRT in a worker thread", signalled, signal.SIGABRT, "busd-log-maint"),
    ("a stack overflow in the event loop", stack_overflow, "main:accept:1:overflow", "busd"),
    ("a stack overflow in a worker", stack_overflow, RAFT_FLUSH, "busd-consensus"),
    ("a log that is not read does not keep the process alive", full_pipe),
):
    with harness.Bus() as one_bus:
        tap.run(name, function, one_bus, *arguments)
tap.done()
