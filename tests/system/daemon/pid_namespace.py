# SPDX-License-Identifier: Apache-2.0
"""A process in another PID namespace writes and reads directly.

Thread ids are not unique across namespaces, so such a writer is foreign; see libbus/shm/lock.h."""

import pathlib
import struct
import subprocess

import harness
import history
import programs
import pytest
from programs import PANEL, SENSOR, Program, with_programs

IN_NEW_NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child"]
TRUST = f"direct = user:{SENSOR}"
APPEND_LOCK_AT, FUTEX_WAITERS = 128, 1 << 31


def skip_reason():
    """Returns the reason why a PID namespace cannot be created, or None."""
    try:
        probe = subprocess.run(
            IN_NEW_NAMESPACE + ["true"], check=False, capture_output=True, text=True
        )
    except FileNotFoundError:
        return "unshare is not installed"
    return None if probe.returncode == 0 else probe.stderr.strip()


def maps_for_writing(pid):
    """Returns true if the process has a writable mapping of a segment."""
    maps = pathlib.Path(f"/proc/{pid}/maps").read_text()
    return any(" rw-s " in line and line.endswith(".log") for line in maps.splitlines())


def child_of(process):
    """Returns the pid, in this namespace, of the process that unshare started."""
    path = pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/children")
    return int(harness.until(path.read_text, "the child").split()[0])


def test_writer_in_other_namespace():
    """A writer in another PID namespace."""
    if reason := skip_reason():
        pytest.skip(reason)

    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        local = bus.worker("produce", "t", 1, 0, "worker.pause_us=500")
        command = [harness.BUILD / "tests/system/lib/worker", "produce", bus.socket, "t", 2, 0]
        isolated = bus.spawn(
            IN_NEW_NAMESPACE + [*command, "worker.pause_us=500"], "produce", env=bus.environment()
        )
        local.wait_for_lines("ack", 20)
        isolated.wait_for_lines("ack", 20)
        pid = child_of(isolated)
        assert maps_for_writing(local.pid) and maps_for_writing(pid)
        assert local.stop() == 0, local.tail()
        harness.os.kill(pid, harness.signal.SIGTERM)
        assert isolated.wait() == 0, isolated.tail()
        command = [harness.BUILD / "tests/system/lib/worker", "consume", bus.socket, "t", 3, 20]
        reader = bus.spawn(IN_NEW_NAMESPACE + command, "consume", env=bus.environment())
        assert reader.wait() == 0 and reader.count("read") == 20, reader.tail()
        history.expect_valid([local, isolated], bus.read_all("t"), min_acked=40)
        assert bus.stop() == 0, bus.busd.tail()


@with_programs
def test_flush_without_busd(bus):
    """A trusted writer in a container appends to the disk, and flushes, without busd."""
    bus.start()
    programs.define(bus, programs.topic(TRUST, memory=None))
    writer = Program(bus, SENSOR, container=True)
    writer.send("first")
    with bus.paused():
        writer.send("paused")
    assert Program(bus, PANEL).read("paused") == ["first", "paused"]


@with_programs
def test_append_time(bus):
    """With LogAppendTime, a trusted writer in a container stays via busd, and is shown why."""
    bus.start()
    programs.define(bus, programs.topic(TRUST, "message.timestamp.type = LogAppendTime"))
    writer = Program(bus, SENSOR, container=True)
    writer.send("x")
    [(path, reason)] = writer.listed()
    assert path == "busd" and "PID namespace" in reason and not writer.files()


@with_programs
def test_dead_namesake():
    """A killed waiter does not free the lock of a thread with its id in another container."""
    with harness.Bus(settings={"append.lock.timeout.ms": 60000}) as bus:
        bus.start()
        programs.define(bus, programs.topic(TRUST))
        holder, waiter = [Program(bus, SENSOR, True, {"direct": "require"}) for _ in range(2)]
        for writer in holder, waiter:
            writer.send("first")
            assert writer.run("threading.get_native_id()") == 1
        [page] = holder.files(".ctl")

        def lock_word():
            return struct.unpack_from("I", page.read_bytes(), APPEND_LOCK_AT)[0]

        holder.run("loan = p.loan('t', 4); loan.value[:] = b'loan'")
        held = lock_word()
        waiter.begin("while True: p.loan('t', 4).abort()")
        harness.until(lambda: lock_word() == held | FUTEX_WAITERS, "the waiter")
        waiter.kill()

        assert lock_word() == held | FUTEX_WAITERS
        holder.run("loan.commit()")
        assert Program(bus, PANEL).read("loan") == ["first", "first", "loan"]
