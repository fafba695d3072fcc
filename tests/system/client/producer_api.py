# SPDX-License-Identifier: Apache-2.0
"""The producer's API as a new user meets it: zeroed structs, loans, closing topics, paths, log
messages and finding busd. The program is producer_api.c."""

import subprocess

import harness
import pytest

PROGRAM = harness.BUILD / "tests/system/client/producer_api"


def environment(bus):
    return {**bus.environment(), "BUS_SOCKET": str(bus.socket)}


def run(bus, scenario):
    """Runs a scenario, and returns its log messages of level INFO and above."""
    done = bus.run(PROGRAM, scenario, env=environment(bus))
    assert done.returncode == 0 and not done.stderr, done
    return [line for line in done.stdout.splitlines() if not line.startswith("log 7")]


def runs_quietly(bus, scenario):
    lines = run(bus, scenario)
    expected = "preallocated" if harness.DIRECT else "writing through busd"
    assert not [line for line in lines if expected not in line], lines


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        shared.start()
        yield shared


def test_zeroed_message(bus):
    """A zeroed message is sent by key, and now."""
    runs_quietly(bus, "message_defaults")


def test_other_zeroed_structs(bus):
    """Zero is a default or an error in other structs."""
    run(bus, "other_defaults")


@pytest.mark.direct
def test_loans(bus):
    """Loans are aligned, take headers and may shrink."""
    runs_quietly(bus, "loans")
    bus.busctl("log", "verify", bus.partition_dir("lent", 0))
    bus.kill()
    bus.start()
    assert bus.partitions("lent")[0]["end_offset"] == 258
    bus.busctl("log", "verify", bus.partition_dir("lent", 0))


def test_closed_topic(bus):
    """A closed topic delivers its records and is released."""
    run(bus, "close_topics")


@pytest.mark.direct
def test_paths(bus):
    """Paths, their reasons, direct=require and counters."""
    lines = run(bus, "paths")
    for start, word in (
        ("log 6 path-0: writing through busd", "flush.messages"),
        ("log 3 path-0: records have failed: cannot write in place", "flush.messages"),
        ("log 3 path-0: records have failed", "not exist"),
    ):
        assert sum(line.startswith(start) and word in line for line in lines) == 1, (start, lines)
    assert all(line.count("path-0") == 1 for line in lines), lines


def test_shared_requests(bus):
    """More than four threads share requests, and each gets its own result, offset and time."""
    run(bus, "shared_requests")


def test_shared_spread(bus):
    """Threads that share requests spread their records without a key evenly."""
    run(bus, "shared_spread")


def test_shared_timeout(bus):
    """While busd hangs, each of many threads gets its timeout."""
    command = [PROGRAM, "shared_timeout"]
    client = bus.spawn(command, "threads", env=environment(bus), stdin=subprocess.PIPE)
    client.wait_for_line("^ready")
    with bus.paused():
        client.popen.stdin.write(b"\n")
        client.popen.stdin.flush()
        client.wait_for_line("^failed")
    client.popen.stdin.close()
    assert client.wait() == 0, client.tail()


def test_restart(bus):
    """bus_open() waits for busd, and an outage is logged."""
    assert bus.stop() == 0
    client = bus.spawn([PROGRAM, "restart"], "client", env=environment(bus), stdin=subprocess.PIPE)
    client.wait_for_line("^waiting")
    bus.start()
    client.wait_for_line("^sent")
    bus.kill()
    client.wait_for_line("^log 6 lost the connection to busd")
    client.popen.stdin.write(b"\n")
    client.popen.stdin.close()
    client.wait_for_line("^log 4 lost the connection to busd")
    client.wait_for_line("^log 4 restart-0: records are waiting")
    bus.start()
    assert client.wait() == 0 and client.count("sent") == 2, client.tail()
    assert client.out().count("log 6 reconnected") == 1, client.tail()
    assert client.out().count("records are waiting") == 1, client.tail()


def test_busctl_socket(bus):
    """busctl honors BUS_SOCKET."""
    busctl = harness.BUILD / "tools/busctl/busctl"
    env = harness.without_leak_check(environment(bus))
    assert bus.run(busctl, "status", env=env).returncode == 0
    env["BUS_SOCKET"] = "/nonexistent/bus.sock"
    harness.expect_failure(bus.run(busctl, "status", env=env), 1, "/nonexistent/bus.sock")
    bus.busctl("status", env=env)  # --socket takes precedence


def test_partition_named_once(bus):
    """An error names its partition once."""
    for topic, setting, word in (
        ("keyed", "cleanup.policy=compact", "needs a key"),
        ("tiny", "max.message.bytes=0", "max.message.bytes"),
    ):
        bus.busctl("topic", "create", topic, "-p", 1, "-c", setting)
        options = ("-X", "direct=never", "-X", "retries=0")
        done = bus.busctl("produce", *options, topic, stdin="x\n", check=False)
        harness.expect_failure(done, 1, word)
        assert done.stderr.count(topic) == 1, done


def test_corruption_message(bus):
    """A corrupt batch is described once."""
    bus.busctl("topic", "create", "corrupt", "-p", 1)
    bus.busctl("produce", "corrupt", stdin="a\n")
    assert bus.stop() == 0
    bus.start()
    bus.busctl("produce", "corrupt", stdin="b\n")
    with open(bus.partition_dir("corrupt", 0) / f"{0:020}.log", "r+b") as segment:
        segment.seek(16)  # the magic byte
        segment.write(b"\7")
    done = bus.busctl("consume", "-e", "corrupt", check=False)
    harness.expect_failure(done, 1, "magic")
    assert done.stderr.count("at offset") == 1, done
