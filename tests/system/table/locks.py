# SPDX-License-Identifier: Apache-2.0
"""Tests busctl lock on one broker. coordination.py has the faults of a cluster."""

import os
import signal
import time

import harness
import how_to
import pytest
import ssh
from harness import expect_failure

BUSCTL = harness.BUILD / "tools/busctl/busctl"
SETTINGS = {**harness.SMALL_SEGMENTS, "group.min.session.timeout.ms": 1000, "num.partitions": 2}

# The command and a descendant in another session share a file lock, so the kernel detects overlaps.
SCRIPT = """
exec 9>"$0"; flock -n 9 || { echo overlap >&2; exit 99; }
setsid tail -f /dev/null &
trap 'exit 7' TERM
echo "running $BUS_LOCK_TOKEN $PPID"
wait
"""


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared


def start(bus, name, ttl="10m", host=None):
    """With the default ttl, a test fails if a successor has to wait for it."""
    host = host or bus
    command = BUSCTL, "--socket", host.socket, "lock", "--ttl", ttl, name, "--", "sh", "-c", SCRIPT
    env = harness.without_leak_check(host.environment())
    return host.spawn([*command, bus.directory / name], "lock", env=env, preexec=os.setsid)


def token(process):
    return int(process.wait_for_line(r"^running (\d+) \d+\n")[1])


def members(bus, name):
    return bus.json("group", "describe", "--members", f"lock.{name}")[0]["members"]


def start_pair(bus, name, **options):
    """Returns a holder, which has the options, and a waiter."""
    holder = start(bus, name, **options)
    token(holder)
    waiter = start(bus, name)
    harness.until(lambda: len(members(bus, name)) == 2, "the waiter")
    return holder, waiter


def expect_succession(holder, waiter):
    assert token(waiter) > token(holder)
    assert waiter.stop() == 7


def test_guide(bus):
    """The commands of the guide work, and its resource rejects an old token."""
    sections = how_to.sections(how_to.read("locks"))
    for title in "Running a command", "Checking the token":
        how_to.follow(bus, sections[title], bus.environment())


def test_statuses(bus):
    """The command has the standard input, and its status is passed on."""

    def run(*arguments):
        return bus.busctl("lock", "--wait", 0, "status", *arguments, stdin="in", check=False)

    assert run("--", "cat").stdout == "in"
    expect_failure(run("--", "sh", "-c", "exit 42"), 42)
    expect_failure(run("--", "sh", "-c", "kill $$"), 128 + signal.SIGTERM)
    expect_failure(run("--", "/missing"), 127, "cannot run /missing")
    expect_failure(run(), 2, "command")
    expect_failure(run("--ttl", "10ms", "true"), 1, "ttl", "group.min.session.timeout.ms")

    holder = start(bus, "status")
    token(holder)
    expect_failure(run("true"), 1, "another holder")
    assert f"pid={holder.pid}" in bus.busctl("table", "get", "locks", "status").stdout
    assert holder.stop() == 7


def test_success(bus):
    """Descendants end before the release, also after a success."""
    for _ in range(2):
        script = 'exec 9>"$0"; flock -n 9 && { setsid tail -f /dev/null >/dev/null 2>&1 & }'
        bus.busctl("lock", "success", "--", "sh", "-c", script, bus.directory / "success")


@pytest.mark.parametrize("victim", ["busctl", "group", "supervisor"])
def test_killed(bus, victim):
    """After SIGKILL for the {victim}, the successor neither overlaps nor waits for the ttl."""
    holder, waiter = start_pair(bus, victim)
    pids = {"busctl": holder.pid, "group": -holder.pid, "supervisor": int(holder.out().split()[2])}
    killed_at = time.monotonic()
    os.kill(pids[victim], signal.SIGKILL)

    token(waiter)
    assert victim == "supervisor" or time.monotonic() - killed_at > 0.9, "no time for the cleanup"
    expect_succession(holder, waiter)


def test_stopped(bus):
    """The command of a stopped holder ends first, although a restart shortens other sessions."""
    holder, waiter = start_pair(bus, "stopped", ttl="9s")
    os.killpg(holder.pid, signal.SIGSTOP)
    bus.kill()
    bus.start()
    expect_succession(holder, waiter)

    holder.signal(signal.SIGCONT)
    assert holder.wait() == 1 and "lock stopped was lost" in holder.err()


@pytest.mark.root
@pytest.mark.needs("ssh", "ip")
@pytest.mark.needs("sshd", found=ssh.SSHD)
def test_broken_tunnel(bus):
    """After a tunnel has broken, the successor waits out the lease."""
    with ssh.Laptop(bus) as laptop:
        laptop.connect("root")
        holder, waiter = start_pair(bus, "tunnel", ttl="5s", host=laptop)
        laptop.disconnect()
        expect_succession(holder, waiter)
        assert holder.wait() == 1


def test_restart(bus):
    """A holder outlasts a restart and its first lease, writes nothing, and is healthy."""
    holder, waiter = start_pair(bus, "restart", ttl="6s")
    bus.kill()
    bus.start()

    def is_stable():
        return bus.json("group", "describe", "lock.restart")[0]["state"] == "Stable"

    def ends():
        topics = "locks", "__consumer_offsets"
        return [row["end_offset"] for topic in topics for row in bus.partitions(topic)]

    harness.until(is_stable, "a stable group")
    before = ends()
    with pytest.raises(TimeoutError):
        holder.wait(6)
    assert ends() == before and is_stable() and not waiter.out()
    assert "lock." not in str(bus.json("status")[0]["problems"])

    assert holder.stop() == 7
    expect_succession(holder, waiter)


@pytest.mark.root
def test_rights():
    """Another user needs an administrator only for the table, and ACLs can close a lock."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        command = bus.program("busctl"), "--socket", bus.socket, "lock", "own", "true"
        expect_failure(bus.run(*command, preexec=harness.drop_root), 1, "table create locks")

        bus.busctl("table", "create", "locks")
        assert bus.run(*command, preexec=harness.drop_root).returncode == 0
        bus.busctl("acl", "add", "anna", "-g", "lock.*", "-o", "read", "--exclusive", "--yes")
        expect_failure(bus.run(*command, preexec=harness.drop_root), 1, "group lock.own")


def test_changed_table(bus):
    """A holder notices the deletion of the table, and more partitions make no more holders."""
    holder = start(bus, "deleted")
    token(holder)
    bus.busctl("topic", "delete", "--yes", "locks")
    assert holder.wait() == 1 and "was deleted" in holder.err()

    holder = start(bus, "widened")
    token(holder)
    waiter = start(bus, "widened", ttl="2s")
    harness.until(lambda: len(members(bus, "widened")) == 2, "the waiter")
    bus.busctl("topic", "alter", "locks", "-p", 2)
    assert waiter.wait() == 1 and "not a table" in waiter.err()
    assert holder.stop() == 7
    bus.busctl("topic", "delete", "--yes", "locks")
