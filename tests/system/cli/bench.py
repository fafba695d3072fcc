# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl bench` in a container's /dev/shm of 64 MiB, if the test may mount one."""

import ctypes
import os
import pty
import re
import select
import signal
import subprocess

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
ENDLESS = ("bench", "throughput", "--memory", "4m", "--batch", "1", "--seconds", "1h")


@pytest.fixture(scope="module")
def bus():
    if os.geteuid() == 0 and ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) == 0:
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "shm", "/dev/shm"], check=True)

    with harness.Bus() as shared:
        shared.start()
        yield shared


def expect_no_topics(bus):
    assert [row for row in bus.json("topic", "list") if "bench" in row["topic"]] == []


@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="it requires two CPUs")
def test_suite(bus):
    """The suite measures every case."""
    rows = bus.json("bench", "suite", "--runs", 1, "--count", 12, "--partitions", 10)
    assert all(list(row) == ["case", "metric", "median", "min", "max", "runs"] for row in rows)
    found = {(row["case"], row["metric"]): row["median"] for row in rows}
    assert len(found) == 20, rows
    assert found["round trip, disk", "p99.9 ns"] >= found["round trip, disk", "p50 ns"] > 0, rows
    assert found["4 MiB, memory, loans", "GB/s"] > 0, rows
    many = "100 B, disk, 10 partitions"
    ratio = found[many, "M records/s"] / found["100 B, disk", "M records/s"]
    assert abs(found[many, "of one partition"] / ratio - 1) < 0.01, rows
    expect_no_topics(bus)


def test_skipped_cases(bus):
    """The suite skips the cases that do not fit."""
    done = bus.busctl("bench", "suite", "--memory", "256k", "--time-limit", 1, check=False)
    skipped = re.findall(r"skipping '(.*)': it needs more memory", done.stderr)
    assert len(skipped) == 3 and skipped[0] == "4 MiB, memory, loans", done
    assert "time limit of 1 s" in done.stderr, done
    expect_no_topics(bus)


def test_slow_reader(bus):
    """Producers wait for the readers of a memory topic.

    The producers write the topic several times over, and must not overtake a reader."""
    arguments = ("--memory", "4m", "--size", "64k", "--batch", 1, "--count", 400, "--runs", 1)
    (row,) = bus.json("bench", "throughput", *arguments, "--producers", 2, "--readers", 3)
    assert row["msgs_per_s"] > 0, row


def test_pinned_runs(bus):
    """Several runs on a chosen CPU."""
    short = ("bench", "throughput", "--memory", "4m", "--count", 100, "--runs", 3)
    (row,) = bus.json(*short, "--pin", max(os.sched_getaffinity(0)))
    assert row["msgs_per_s"] > 0, row

    for cpus in "x", "-1", "0;1", "0,,1", "99999":
        harness.expect_failure(bus.busctl(*short, f"--pin={cpus}", check=False), 2, "invalid --pin")


def test_failed_worker(bus):
    """The error of a worker ends the benchmark."""
    bus.busctl("topic", "create", "keyed", "-c", "cleanup.policy=compact")
    done = bus.busctl("bench", "throughput", "--topic", "keyed", "--count", 1, check=False)
    harness.expect_failure(done, 1, "send: ", "every record needs a key")


def test_time_limit(bus):
    """The time limit ends a run."""
    done = bus.busctl(*ENDLESS, "--time-limit", 1, check=False)
    harness.expect_failure(done, 1, "no run has finished", "--time-limit")
    assert done.stdout == "" and "\r" not in done.stderr, done
    expect_no_topics(bus)


def test_interrupt(bus):
    """A benchmark shows its progress, and cleans up after Ctrl-C."""
    terminal, other = pty.openpty()
    command = [BUSCTL, "--socket", bus.socket, *ENDLESS]
    env = harness.without_leak_check(bus.environment())
    with subprocess.Popen(command, stderr=other, env=env, start_new_session=True) as process:
        try:
            shown = b""
            while not re.search(rb"\[-+\] \d+ s, run 1 of 5", shown):
                assert select.select([terminal], [], [], harness.TIMEOUT_S)[0], shown
                shown += os.read(terminal, 4096)
            os.killpg(process.pid, signal.SIGINT)  # as a terminal does
            assert process.wait(harness.TIMEOUT_S) == 1
        finally:
            process.kill()
    expect_no_topics(bus)
