# SPDX-License-Identifier: Apache-2.0
"""Tests busctl lock on one broker. coordination.py has the faults of a cluster."""

import os
import pathlib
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
trap 'kill $!; exit 7' TERM
echo "running $BUS_LOCK_TOKEN $PPID $$"
wait
"""


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared


def become_job():
    os.setsid()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # ignored if the tests run in the background


def start(bus, name, ttl="10m", host=None, script=SCRIPT):
    """With the default ttl, a test fails if a successor has to wait for it."""
    host = host or bus
    command = BUSCTL, "--socket", host.socket, "lock", "--ttl", ttl, name, "--", "sh", "-c", script
    env = harness.without_leak_check(host.environment())
    return host.spawn([*command, bus.directory / name], "lock", env=env, preexec=become_job)


def token(process):
    return int(process.wait_for_line(r"^running (\d+) \d+ \d+\n")[1])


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


def guide_section(title):
    return how_to.read("tables").split(f"\n### {title}\n")[1].split("\n##")[0]


def test_guide(bus):
    """The commands of the guide work, and its resource rejects an old token."""
    for title in "Running a command", "Checking the token":
        how_to.follow(bus, guide_section(title), bus.environment())


def test_cron_guide(bus):
    """The guide's script for cron runs its job once, although the runs do not overlap."""
    how_to.follow(bus, guide_section("Jobs of cron"), bus.environment())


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
    expect_failure(run("--conflict-exit-code", 75, "true"), 75, "another holder")
    skipped = run("--conflict-exit-code", 0, "false")
    assert (skipped.returncode, skipped.stderr) == (0, "")
    expect_failure(run("--conflict-exit-code", 256, "true"), 2, "255")
    assert f"pid={holder.pid}" in bus.busctl("table", "get", "locks", "status").stdout
    assert holder.stop() == 7


def test_success(bus):
    """Descendants end before the release, also after a success."""
    path = bus.directory / "success"
    script = 'exec 9>"$0"; flock -n 9 && { setsid tail -f /dev/null >/dev/null 2>&1 & }'
    done = bus.busctl("lock", "--ttl", "4s", "success", "--", "sh", "-c", script, path)
    assert "were killed" in done.stderr
    bus.busctl("lock", "success", "--", "flock", "-n", path, "true")


@pytest.mark.parametrize("ending, status", [("exit", 0), ("kill 0", 128 + signal.SIGTERM)])
def test_slow_descendant(bus, ending, status):
    """A descendant can finish its work after the command has run {ending}."""
    reading, writing = os.pipe()
    script = f"trap '' TERM; exec 3<&0; head -n 1 <&3 & trap - TERM; echo command $$; {ending}"
    command = BUSCTL, "--socket", bus.socket, "lock", "slow", "--", "sh", "-c", script
    holder = bus.spawn(command, "lock", stdin=reading, preexec=os.setsid)
    pid = holder.wait_for_line(r"^command (\d+)\n")[1]
    harness.until(lambda: not os.path.exists(f"/proc/{pid}"), "the end of the command")

    os.write(writing, b"finished\n")
    assert (holder.wait(), holder.lines()[1:], holder.err()) == (status, ["finished"], "")
    os.close(reading)
    os.close(writing)


@pytest.mark.parametrize("name, ttl", [("SIGKILL", "10m"), ("SIGSTOP", "3s")])
def test_grace_cut_short(bus, name, ttl):
    """Descendants that have outlived the command do not overlap after {name} for busctl."""
    holder, waiter = start_pair(bus, name, ttl=ttl)
    command = int(holder.out().split()[3])
    os.kill(command, signal.SIGKILL)
    harness.until(lambda: not os.path.exists(f"/proc/{command}"), "the end of the command")

    holder.signal(signal.Signals[name])
    expect_succession(holder, waiter)
    if name == "SIGSTOP":
        holder.signal(signal.SIGCONT)
        assert holder.wait() == 1 and "was lost" in holder.err()


def test_interrupt(bus):
    """A waiter and a holder die of SIGINT, so that a calling shell ends its script."""
    script = "echo running; exec tail -f /dev/null"
    holder = start(bus, "interrupt", script=script)
    holder.wait_for_line("running")
    waiter = start(bus, "interrupt", script=script)
    harness.until(lambda: len(members(bus, "interrupt")) == 2, "the waiter")

    for process in waiter, holder:
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait() == -signal.SIGINT
    bus.busctl("lock", "interrupt", "true")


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


def test_command_line(bus):
    """A kill by busctl's command line, as with pkill -f, does not hit the supervisor."""
    holder = start(bus, "pkill")
    token(holder)
    path = pathlib.Path(f"/proc/{holder.out().split()[2]}/cmdline")
    harness.until(lambda: path.read_text().rstrip("\0") == "job-supervisor", "the new name")
    assert holder.stop() == 7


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


def test_attempt_on_slow_disk():
    """While no flush ends, an attempt is rejected, and the holder keeps its lock."""
    with harness.Bus(settings=SETTINGS) as bus:
        slow = bus.directory / "slow"
        bus.start(env=bus.environment(fault="before:fdatasync:1+:hold", when=slow))
        holder = start(bus, "slow", ttl="3s")
        token(holder)

        slow.touch()
        attempt = bus.busctl("lock", "--wait", 0, "slow", "true", check=False)
        expect_failure(attempt, 1, "another holder")
        waiter = start(bus, "slow")
        harness.until(lambda: len(members(bus, "slow")) == 2, "the waiter")
        waiter.kill()
        with pytest.raises(TimeoutError):
            holder.wait(4)

        assert bus.json("group", "describe", "lock.slow")[0]["state"] == "Stable"
        slow.unlink()
        assert holder.stop() == 7


def test_token_of_earlier_tenure():
    """A put that is acknowledged only after the lock was lost and granted again is no token."""
    with harness.Bus(settings=SETTINGS) as bus:
        slow = bus.directory / "slow"
        bus.start(env=bus.environment(fault="before:fdatasync@/locks-0/0:1+:hold", when=slow))
        bus.busctl("lock", "late", "true")

        def end_offset():
            return bus.partitions("locks")[0]["end_offset"]

        def has_holder():
            return any(member["assignment"] for member in members(bus, "late"))

        slow.touch()
        holder = start(bus, "late", ttl="3s")
        harness.until(lambda: end_offset() > 1, "the put")
        holder.signal(signal.SIGSTOP)
        harness.until(lambda: not members(bus, "late"), "the end of the session")

        # Another holder could now get this offset as its token.
        rival_token = end_offset()
        holder.signal(signal.SIGCONT)
        harness.until(has_holder, "the second tenure")
        slow.unlink()
        assert token(holder) >= rival_token


def test_former_waiter(bus):
    """A waiter that was stored with a holder, and has left, does not return after a restart."""
    first, *others = *start_pair(bus, "former"), start(bus, "former")
    harness.until(lambda: len(members(bus, "former")) == 3, "the second waiter")
    assert first.stop() == 7
    harness.until(lambda: any(each.out() for each in others), "the successor")
    waiter, holder = sorted(others, key=lambda each: each.out())

    def count_writes():
        return sum(row["end_offset"] for row in bus.partitions("__consumer_offsets"))

    before = count_writes()
    waiter.kill()
    harness.until(lambda: len(members(bus, "former")) == 1, "the removal")
    harness.until(lambda: count_writes() > before, "a write of the group")
    assert bus.stop() == 0
    bus.start()
    assert len(members(bus, "former")) == 1 and holder.stop() == 7


def test_no_conflict_without_busd():
    """A wait that ends without busd reports that, and not the holder that it has last seen."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        token(start(bus, "down"))
        options = "--wait", "3s", "-Xrequest.timeout.ms=3000", "--conflict-exit-code", "0"
        waiter = bus.spawn(
            [BUSCTL, "--socket", bus.socket, "lock", *options, "down", "true"], "lock"
        )
        harness.until(lambda: len(members(bus, "down")) == 2, "the waiter")

        bus.kill()
        assert waiter.wait() == 1
        assert "cannot acquire" in (error := waiter.err().splitlines()[-1]), error
        assert "busd is not listening" in error


def test_full_disk():
    """On a full disk, a holder keeps and releases its lock, and its successor waits for space."""
    with harness.Bus(settings={**SETTINGS, "data.max.bytes": "64m"}) as bus:
        bus.start()
        holder, waiter = start_pair(bus, "full", ttl="3s")
        bus.busctl("topic", "create", "ballast")
        bus.busctl("produce", "ballast", stdin=("x" * 20_000 + "\n") * 1000)
        bus.busctl("config", "set", "data.max.bytes=16m")
        harness.until(lambda: "no disk space" in bus.busctl("health", check=False).stdout, "full")

        # Use up the space that the table has already allocated.
        put = "table", "put", "-Xdelivery.timeout.ms=500", "locks"
        for size in 100_000, 1000, 1:
            puts = (bus.busctl(*put, f"{size}.{i}", "x" * size, check=False) for i in range(200))
            assert any("data.max.bytes" in done.stderr and done.returncode for done in puts)

        with pytest.raises(TimeoutError):
            holder.wait(3)
        assert holder.stop() == 7
        waiter.until(lambda _: "is full" in waiter.err(), "a warning")
        assert not waiter.out()

        bus.busctl("config", "set", "data.max.bytes=64m")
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
