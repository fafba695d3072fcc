# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl consume -G`, which consumes as a member of a group."""

import json
import os
import subprocess

import harness

SETTINGS = {"group.min.session.timeout.ms": 200}
BUSCTL = harness.BUILD / "tools/busctl/busctl"


def start_bus(bus, *topics, partitions=1):
    bus.settings.update(SETTINGS)
    bus.start()
    for name in topics:
        bus.busctl("topic", "create", name, "-p", str(partitions))


def send(bus, topic, texts, partition=0):
    bus.busctl("produce", "-p", str(partition), topic, stdin="".join(f"{text}\n" for text in texts))


def consumed(bus, *arguments):
    """Consumes and returns the records that group g has not committed yet."""
    return bus.busctl("consume", "-G", "g", "-e", *arguments).stdout.split()


def member(bus, *arguments, group="g"):
    """Starts a member that runs until it is stopped."""
    command = [BUSCTL, "--socket", bus.socket, "consume", "-G", group, *arguments]
    return bus.spawn(command, "consume", env=bus.environment())


def expect_failure(bus, code, *arguments, words):
    done = bus.busctl("consume", *arguments, check=False)
    assert done.returncode == code, (arguments, done)
    for word in words:
        assert word in done.stderr, (word, done.stderr)


def test_resumes_from_commit():
    """A group resumes where it stopped; -c commits what it printed."""
    with harness.Bus() as bus:
        start_bus(bus, "t", "u")
        send(bus, "t", ["a", "b", "c"])
        send(bus, "u", ["x"])
        assert sorted(consumed(bus, "t", "u")) == ["a", "b", "c", "x"]
        assert consumed(bus, "t", "u") == []
        send(bus, "t", ["d", "e", "f"])
        assert consumed(bus, "-c", "2", "t") == ["d", "e"]
        rows = [json.loads(row) for row in consumed(bus, "-J", "t")]
        assert [(row["topic"], row["offset"], row["value"]) for row in rows] == [("t", 5, "f")]
        assert bus.busctl("consume", "-G", "h", "-o", "end", "-e", "t").stdout == ""


def test_exits_without_assignment():
    """A member without partitions exits with -e; auto.offset.reset applies.

    If other members own all partitions, -e has nothing to wait for."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        send(bus, "t", ["a"])
        one = member(bus, "t")
        one.wait_for_line(r"^a$")
        assert consumed(bus, "t") == []
        assert one.stop() == 0, one.tail()
        latest = ["-X", "auto.offset.reset=latest"]
        assert bus.busctl("consume", "-G", "k", "-e", *latest, "t").stdout == ""
        assert (
            bus.busctl("consume", "-G", "l", "-e", *latest, "-o", "beginning", "t").stdout == "a\n"
        )


def test_exit_awaits_ended_member():
    """-e waits for the partitions of a member that has ended while busd was down."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        ended = member(bus, "t")
        ended.wait_for_line("assigned t-0")
        bus.kill()
        ended.kill()
        bus.start()

        send(bus, "t", ["a"])
        assert consumed(bus, "t") == ["a"]


def test_reports_rebalances():
    """Rebalances are reported on standard error, revocations only with --verbose."""
    with harness.Bus() as bus:
        start_bus(bus, "t", partitions=2)
        reported = bus.busctl("consume", "-G", "quiet", "-e", "t").stderr
        assert "assigned" in reported and "revoked" not in reported

        one = member(bus, "--verbose", "t")
        one.wait_for_line(r"^busctl: consume: group g, epoch \d+: assigned t-0@0 t-1@0$")
        two = member(bus, "--verbose", "t")
        two.wait_for_line(r"assigned t-[01]@0$")
        one.wait_for_line(r"revoked t-[01]@0$")
        assert two.stop() == 0, two.tail()
        two.wait_for_line(r"revoked t-[01]@0$")
        one.wait_for_line(r"assigned t-[01]@0$")
        assert one.stop() == 0 and one.out() == "", one.tail()


def test_crash():
    """A member takes over from a killed member.

    One of two members is killed. The other takes over its partition, and every record is
    printed."""
    with harness.Bus() as bus:
        start_bus(bus, "t", partitions=2)
        members = []
        for _ in range(2):
            members.append(member(bus, "t"))
            members[-1].wait_for_line("assigned")
        for partition in (0, 1):
            send(bus, "t", [f"{partition}-{n}" for n in range(100)], partition)
        harness.until(
            lambda: sum(one.count("0-99") + one.count("1-99") for one in members) == 2, "all"
        )
        members[0].kill()
        for partition in (0, 1):
            send(bus, "t", [f"{partition}+{n}" for n in range(100)], partition)
        members[1].until(
            lambda p: {"0+99", "1+99"} <= set(p.lines()), "the killed member's partition"
        )
        assert members[1].stop() == 0
        printed = set(members[0].lines()) | set(members[1].lines())
        assert len(printed) == 400
        assert consumed(bus, "t") == []


def count_commits(bus, group):
    """Counts the group's offset commits: records whose key has version 1 and the group's name."""
    start = f"\0\1\0{chr(len(group))}{group}"
    return sum(
        isinstance(row["key"], str) and row["key"].startswith(start)
        for row in bus.json("consume", "-e", "__consumer_offsets")
    )


def test_idle():
    """An idle member does not repeat its commit.

    Each commit costs a flush, so an idle member commits only its start position."""
    with harness.Bus() as bus:
        start_bus(bus, "quiet", "busy")
        quick = ("-X", "session.timeout.ms=1000")
        members = [
            member(bus, *quick, "-o", "end", topic, group=topic) for topic in ("quiet", "busy")
        ]

        def busy_has_committed():
            send(bus, "busy", ["x"])
            return count_commits(bus, "busy") >= 4

        harness.until(busy_has_committed, "commits by the busy member")
        harness.until(lambda: count_commits(bus, "quiet") > 0, "the idle member's first commit")
        assert count_commits(bus, "quiet") == 1
        # After a crash, no record past the start position is skipped.
        members[0].kill()
        send(bus, "quiet", ["a"])
        assert bus.busctl("consume", "-G", "quiet", "-o", "end", "-e", "quiet").stdout == "a\n"
        assert members[1].stop() == 0, members[1].tail()


def test_commits_nothing():
    """enable.auto.commit=false: nothing is committed."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        send(bus, "t", ["a", "b"])
        for _ in range(2):
            assert consumed(bus, "-X", "enable.auto.commit=false", "t") == ["a", "b"]
        assert bus.busctl("consume", "-e", "-X", "group.id=g", "t").stdout.split() == ["a", "b"]
        assert consumed(bus, "-X", "enable.auto.commit=true", "t") == ["a", "b"]
        assert consumed(bus, "t") == []


def test_output_fails():
    """Records that could not be printed are not committed."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        send(bus, "t", range(1000))
        for arguments in (("-e",), ("-c", "5"), ()):
            command = [
                BUSCTL,
                "--socket",
                bus.socket,
                "consume",
                "-G",
                "g",
                *arguments,
                "t",
            ]
            read_fd, write_fd = os.pipe()
            os.close(read_fd)
            with open("/dev/full", "w") as full:
                for target, code in ((write_fd, 0), (full, 1)):
                    done = subprocess.run(
                        command, stdout=target, stderr=subprocess.PIPE, timeout=60, check=False
                    )
                    assert done.returncode == code, (arguments, done)
            os.close(write_fd)
        assert consumed(bus, "t") == [str(n) for n in range(1000)]


def test_topics_created_and_deleted():
    """Subscribed topics are created and deleted."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        one = member(bus, "t", "later")
        one.wait_for_line(r"topic later does not exist.*waiting for it")
        one.wait_for_line(r"assigned t-0@0$")
        started_later = bus.busctl("topic", "create", "later")
        assert started_later.returncode == 0
        send(bus, "later", ["x"])
        one.wait_for_line(r"^x$")
        bus.busctl("topic", "delete", "--yes", "later")
        one.wait_for_line(r"later.*continuing without it")
        send(bus, "t", ["y"])
        one.wait_for_line(r"^y$")
        assert one.stop() == 0, one.tail()


def test_invalid_arguments():
    """Invalid arguments are rejected."""
    with harness.Bus() as bus:
        start_bus(bus, "t")
        expect_failure(bus, 2, "-G", "g", "-p", "0", "t", words=["-p cannot be used with -G"])
        for start in ("5", "-5", "@-1h", "1:2"):
            expect_failure(
                bus, 2, "-G", "g", "-o", start, "t", words=["-o", "beginning or end", "group reset"]
            )
        expect_failure(bus, 2, "-G", "", "t", words=["-G"])
        expect_failure(bus, 2, "-G", "g", words=["missing topic names"])
        expect_failure(bus, 1, "t", "u", words=["topic u does not exist"])
        expect_failure(bus, 1, "-G", "g", "-e", "t", "nowhere", words=["nowhere"])
        sticky = ("-X", "group.remote.assignor=sticky")
        expect_failure(bus, 1, "-G", "g", *sticky, "t", words=["group g", "uniform or range"])
        expect_failure(
            bus,
            1,
            "-G",
            "h",
            "-X",
            "session.timeout.ms=100",
            "t",
            words=["session.timeout.ms=100", "group.min.session.timeout.ms", "config list --busd"],
        )


def test_unauthorized_topic():
    """A topic without read permission is reported."""
    if harness.unprivileged_uid() == os.geteuid():
        return
    with harness.Bus() as bus:
        start_bus(bus, "t")
        bus.busctl("topic", "create", "secret", "-c", "access.read=self")
        for topics in (["secret"], ["t", "secret"]):
            command = [bus.program("busctl"), "--socket", bus.socket, "consume", "-G", "g", *topics]
            done = bus.run(*command, preexec=harness.drop_root)
            assert done.returncode == 1 and "secret" in done.stderr, done
