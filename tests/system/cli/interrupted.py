# SPDX-License-Identifier: Apache-2.0
"""Tests busctl commands that are interrupted by a signal, an I/O error or a restart of busd."""

import signal
import subprocess

import harness
from workload import Workload, send

BUSCTL = harness.BUILD / "tools/busctl/busctl"
LINES = 200_000


def start(bus, *arguments, fault=None, **options):
    command = [BUSCTL, "--socket", bus.socket, "--json", *arguments]
    return bus.spawn(command, arguments[0], env=bus.environment(fault=fault), **options)


def interrupt_when_stopped(process):
    """Sends SIGINT to a command that the fault shim has stopped. Returns its exit status."""
    harness.until(lambda: process.state() in "TZ", "the process to stop", detail=process.tail)
    assert process.alive(), process.tail()
    process.signal(signal.SIGINT)
    process.signal(signal.SIGCONT)
    return process.wait()


def lines(bus):
    path = bus.directory / "lines"
    path.write_text("".join(f"{i:050d}\n" for i in range(LINES)))
    return path


def sent(bus, topic="t"):
    return sum(row["end_offset"] for row in bus.partitions(topic))


def test_failing_producer():
    """Produce exits at the first record that fails.

    With input that arrives line by line, the first failure is reported without waiting for
    EOF."""
    with harness.Bus() as bus:
        fault = "before:fdatasync@t-0/0:1+:EIO"
        bus.start(env=bus.environment(fault=fault))
        bus.busctl("topic", "create", "t")
        process = start(bus, "produce", "t", fault=fault, stdin=subprocess.PIPE)

        def has_ended():
            try:
                process.popen.stdin.write(b"line\n")
                process.popen.stdin.flush()
            except BrokenPipeError:
                pass
            return not process.alive()

        harness.until(has_ended, "the process to exit", detail=process.tail)
        assert process.wait() == 1, process.tail()
        assert "0 of " in process.err() and '"records":0' in process.out(), process.tail()


def test_interrupted_producer():
    """Produce is interrupted in the middle of a file."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        path = lines(bus)
        process = start(bus, "produce", "t", path, fault="after:pwrite@t-0/0:3:stop")
        assert interrupt_when_stopped(process) == 1, process.tail()
        assert "interrupted" in process.err() and str(path) in process.err(), process.tail()
        assert f'"records":{sent(bus)},' in process.out() and 0 < sent(bus) < LINES, process.tail()


def test_interrupted_replay():
    """Replay is interrupted at full speed."""
    with harness.Bus() as bus:
        bus.start()
        for name in ("t", "copy"):
            bus.busctl("topic", "create", name)
        bus.busctl("produce", "t", lines(bus))
        process = start(
            bus,
            "replay",
            "t",
            "--into",
            "copy",
            "--speed",
            "max",
            fault="after:pwrite@copy-0/0:3:stop",
        )
        assert interrupt_when_stopped(process) == 1, process.tail()
        assert (
            "interrupted after" in process.err() and '"done":false' in process.out()
        ), process.tail()
        assert 0 < sent(bus, "copy") < LINES


def test_unreadable_segment():
    """Log verify continues after an unreadable file."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", lines(bus))
        assert bus.stop() == 0
        directory = bus.partition_dir("t")
        good = bus.json("log", "verify", directory)[-1]
        assert good["damages"] == 0 and good["files"] > 3, good
        process = start(bus, "log", "verify", directory, fault=f"before:pread@{0:020d}.log:1+:EIO")
        assert process.wait() == 1, process.tail()
        assert '"damages":1' in process.out(), process.tail()
        assert (
            process.out().count("\n")
            and good["records"] > records_checked(process) > good["records"] // 2
        )


def records_checked(process):
    return int(process.out().split('"records":')[-1].split(",")[0])


def test_compaction_across_restart():
    """Topic compact waits across a restart of busd.

    busd forgets compaction requests when it restarts, so busctl sends the request again."""
    workload = Workload()
    settings = {**harness.SMALL_SEGMENTS, "log.cleaner.io.max.bytes.per.second": 65536}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl(
            "topic",
            "create",
            "t",
            "-c",
            "cleanup.policy=compact",
            "-c",
            "min.cleanable.dirty.ratio=1",
        )
        send(bus, workload, 15000)
        process = start(bus, "topic", "compact", "t")
        harness.until(
            lambda: bus.json("topic", "compact", "--status", "t")[0]["bytes_total"],
            "work",
            detail=process.tail,
        )
        bus.kill()
        del bus.settings["log.cleaner.io.max.bytes.per.second"]
        bus.start()
        assert process.wait() == 0, process.tail()
        assert '"compacted"' in process.out(), process.tail()
