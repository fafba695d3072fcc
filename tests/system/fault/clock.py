# SPDX-License-Identifier: Apache-2.0
"""The wall clock jumps by days, or is wrong from the start. Nothing expires early, and no
group rebalances."""

import json
import shutil
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import cluster
import harness
import pytest
from cluster_load import call
from workload import Workload, send

SETTINGS = {
    **harness.SMALL_SEGMENTS,
    **harness.EAGER_CHECKPOINTS,
    "flush.interval.ms": 50,
    "log.retention.check.interval.ms": 100,
}
DAY_S = 86400
JUMPS = (1, 0, -1, 0, 1)


def start_offset(bus):
    return bus.partitions("t")[0]["start_offset"]


def set_clock(path, days):
    """Sets the wall clock of a busd that runs under the shim `days` days ahead."""
    if not path.exists():
        path.write_bytes(bytes(8))
    with open(path, "r+b") as file:
        file.write(struct.pack("=q", days * DAY_S))


def wait_for_retention(bus):
    """Returns after a pass of retention over the open logs of a broker that leads the topic u."""
    for _ in range(2):
        bus.busctl("produce", "u", stdin="x\n")
        end = bus.partitions("u")[0]["end_offset"]
        harness.until(lambda: bus.partitions("u")[0]["start_offset"] == end, "a retention check")


def events(members, *words):
    lines = [line for member in members for line in member.lines()]
    return [line for line in lines if line.split(" ")[0] in words]


def boot(broker, days):
    """Starts a broker in a new boot, with a wall clock that is `days` days ahead."""
    clock = broker.directory / "clock"
    set_clock(clock, days)
    env = broker.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
    broker.start(env=env, preexec=harness.fake_reboot(broker.directory))


def segment_bases(broker, topic):
    return sorted(int(path.stem) for path in broker.partition_dir(topic).glob("0*.log"))


def clock_warning(broker):
    problems = json.loads(broker.busctl("health", "-J", check=False).stdout)["problems"]
    return next((p["message"] for p in problems if p["check"] == "clock_skew"), "")


def has_saved_the_time(broker):
    """Returns true once a broker has saved its age clock in this boot, with the cluster's time."""
    path, boot_id = broker.data / "clock", broker.directory / "boot_id"
    words = path.read_text().split() if path.exists() else None
    return (
        words
        and (not boot_id.exists() or words[2] == boot_id.read_text().strip().replace("-", ""))
        and int(words[5]) != -(2**63)
    )


def reboot_all(brokers, *days):
    brokers.until(lambda: all(map(has_saved_the_time, brokers)), "the clocks to be saved")
    brokers.wait_healthy()
    with ThreadPoolExecutor() as pool:  # the last brokers wait in vain for a handover
        assert list(pool.map(lambda broker: broker.stop(), brokers)) == [0, 0, 0]
    for broker, ahead in zip(brokers, days):
        boot(broker, ahead)
    brokers.until(lambda: all(map(has_saved_the_time, brokers)), "the downtime to be added")
    brokers.wait_healthy()
    for _ in range(2):  # so that retention has visited every log since
        brokers.node(2).busctl("produce", "u", stdin="x\n")
        leader = brokers.leader("u")
        wait_deleted(brokers, "u", leader.partitions("u")[0]["end_offset"])


def wait_deleted(brokers, topic, end):
    brokers.until(lambda: all(segment_bases(b, topic) == [end] for b in brokers), "retention")


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        for member in shared:  # the clock of this machine need not be synchronized
            member.kill()
            boot(member, 0)
        shared.wait_healthy()
        shared.node(1).busctl("topic", "create", "u", "-r", 3, "-c", "retention.ms=1")
        yield shared


def back_up_ages(bus, *topics):
    """Makes backups until one has ages for these topics. busd dates a record within a second."""
    backup = bus.directory / "backup"

    def has_ages():
        shutil.rmtree(backup, ignore_errors=True)
        bus.busctl("backup", backup)
        return all((backup / f"topics/{topic}-0/ages").exists() for topic in topics)

    harness.until(has_ages, "a backup with ages")
    return backup


def test_ages_from_other_brokers(brokers):
    """A backup has the ages from other brokers too."""
    leader, other, _ = brokers
    leader.busctl("topic", "create", "remote", "-r", 1)
    assert leader.partitions("remote")[0]["leader"] == leader.node
    leader.busctl("produce", "remote", stdin="x\n")
    back_up_ages(other, "remote")


@pytest.mark.step
def test_downtime_counts(brokers):
    """Downtime counts if the clocks agree, also for a later copy."""
    first = brokers.node(1)
    first.busctl("topic", "create", "old", "-r", 3)
    first.busctl("topic", "create", "copied", "-r", 1, "-c", "retention.ms=-1")
    for topic in ("old", "copied"):
        first.busctl("produce", topic, stdin="a\nb\n")
    reboot_all(brokers, 8, 8, 8)  # longer than the default retention
    wait_deleted(brokers, "old", 2)
    # The new replicas must delete the records without the one that has always had them.
    origin = brokers.leader("copied")
    first.busctl("topic", "alter", "copied", "-r", 3)
    brokers.wait_isr("copied", list(brokers))
    assert origin.stop() == 0
    others = brokers.others(origin)
    others[0].busctl("topic", "alter", "copied", "-c", "retention.ms=1w")
    brokers.until(lambda: all(segment_bases(b, "copied") == [2] for b in others), "retention")
    boot(origin, 8)


@pytest.mark.step
def test_one_wrong_clock(brokers):
    """A host that boots a month ahead is reported, and expires nothing."""
    wrong, right, _ = brokers
    right.busctl("topic", "create", "t", "-p", 3, "-r", 3)
    for partition in range(3):
        right.busctl("produce", "t", "-p", partition, stdin="a\n")
    reboot_all(brokers, 38, 8, 8)
    expected = f"{wrong.node} ({wrong.address}) is 30 days ahead"
    brokers.until(lambda: all(clock_warning(b).endswith(expected) for b in brokers), expected)
    assert [segment_bases(b, "t")[0] for b in brokers] == [0, 0, 0]
    assert right.busctl("consume", "-e", "t").stdout == "a\n" * 3

    # This producer is 8 days behind the cluster, and 38 behind the leader.
    topic = {
        "Name": "limited",
        "NumPartitions": -1,
        "ReplicationFactor": -1,
        "Assignments": [{"PartitionIndex": 0, "BrokerIds": [wrong.node]}],
        "Configs": [{"Name": "message.timestamp.before.max.ms", "Value": str(9 * DAY_S * 1000)}],
    }
    assert call(wrong, "CreateTopics", 7, Topics=[topic])["Topics"][0]["ErrorCode"] == 0
    wrong.busctl("produce", "limited", stdin="x\n")
    wrong.busctl("cluster", "invite")
    (token,) = wrong.json("cluster", "tokens")
    assert (token["expires"] / 1000 - time.time()) // DAY_S == 8, token

    set_clock(wrong.directory / "clock", 8)
    brokers.until(lambda: not any(map(clock_warning, brokers)), "the warning to end")


@pytest.mark.parametrize("whose, days", [("every", 1), ("only the caller's", -1)])
def test_call_after_step(whose, days):
    """A call that follows a step of {whose} clock at once gets its reply."""
    with harness.Bus() as bus:
        clock = bus.directory / "clock"
        set_clock(clock, 0)
        shifted = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)}
        env = bus.environment(extra=shifted if whose == "every" else None)
        bus.start(env=env)

        busctl = bus.program("busctl"), "--socket", bus.socket
        bus.spawn([*busctl, "reply", "echo"], "reply", env=env).wait_for_line("serving")
        command = [*busctl, "request", "-t", f"{harness.TIMEOUT_S / 2:.0f}s", "echo"]
        env = bus.environment(extra=shifted)
        caller = bus.spawn(command, "request", env=env, stdin=subprocess.PIPE)

        # A requester reads the leader's clock every 100 ms, so a single step could go unnoticed.
        for step in range(10):
            set_clock(clock, step * days)
            caller.popen.stdin.write(b"call %d\n" % step)
            caller.popen.stdin.flush()
            caller.wait_for_line(f"^call {step}\n")


def test_nothing_expires():
    """Nothing expires when the wall clock jumps."""
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        clock = bus.directory / "clock"
        set_clock(clock, 0)
        bus.start(
            env=bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        )
        bus.busctl("topic", "create", "t", "-c", f"retention.ms={DAY_S * 500}")
        send(bus, workload, 15000)
        bus.busctl("topic", "create", "open", "-c", f"segment.ms={DAY_S * 500}")
        bus.busctl("produce", "open", stdin="young\n")
        bus.busctl("topic", "create", "u", "-c", "retention.ms=1")
        for days in (-1, 1):
            set_clock(clock, days)
            wait_for_retention(bus)
        assert start_offset(bus) == 0, bus.busd.tail()
        segments = sorted(path.name for path in bus.partition_dir("open").glob("0*.log"))
        assert segments == [f"{0:020d}.log"], "a segment was rolled early"
        # The jump does not count after a restart either.
        assert bus.stop() == 0
        bus.start(
            env=bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        )
        wait_for_retention(bus)
        assert start_offset(bus) == 0, bus.busd.tail()
        # Records that really are too old are still deleted.
        bus.busctl("topic", "alter", "t", "-c", "retention.ms=1")
        harness.until(lambda: start_offset(bus) > 0, "the log start to advance")


def reboot(bus, days):
    harness.until(lambda: has_saved_the_time(bus), "the saved time")
    assert bus.stop() == 0
    bus.remove_shared_memory()
    boot(bus, days)


def test_restored_ages():
    """Restored records have the age that they had at the backup.

    The backup has a record that is five days old and a new one. It is restored a month later."""
    with harness.Bus(settings=SETTINGS) as bus, harness.Bus(settings=SETTINGS) as new:
        boot(bus, 0)
        for topic, retention in ("week", "7d"), ("shorter", "132h"):
            limits = "-c", f"retention.ms={retention}", "-c", "segment.ms=1d"
            bus.busctl("topic", "create", topic, *limits)
            bus.busctl("produce", topic, stdin="old\n")
        back_up_ages(bus, "week", "shorter")

        reboot(bus, 5)
        for topic in "week", "shorter":
            harness.until(lambda: segment_bases(bus, topic) == [0, 1], "a new segment")
            bus.busctl("produce", topic, stdin="new\n")
        new.busctl("restore", back_up_ages(bus, "week", "shorter"), new.data)

        def values(topic):
            return new.busctl("consume", "-e", topic, check=False).stdout.split()

        boot(new, 35)
        assert values("week") == values("shorter") == ["old", "new"]
        assert not list(new.data.glob("topics/*/ages"))

        reboot(new, 36)
        harness.until(lambda: values("shorter") == ["new"], "the end of five and a half days")
        assert values("week") == ["old", "new"]

        reboot(new, 38)
        harness.until(lambda: values("week") == ["new"], "the end of the week")


def test_nothing_rebalances():
    """No group rebalances when the wall clock jumps."""
    settings = {
        "group.min.session.timeout.ms": 500,
        "group.initial.rebalance.delay.ms": 0,
        "offsets.retention.minutes": 60,
        "offsets.retention.check.interval.ms": 10,
    }
    with harness.Bus(settings=settings) as bus:
        clock = bus.directory / "clock"
        set_clock(clock, 0)
        env = bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        bus.start(env=env)
        bus.busctl("topic", "create", "t", "-p", "4")
        # This group has no members. By the jumping clock, its offset would be a day old.
        bus.busctl("topic", "create", "old")
        bus.busctl("produce", "old", stdin="a\nb\nc\n")
        bus.busctl("group", "reset", "--execute", "idle", "old", "--to", "end")
        members = [
            bus.worker(
                "group",
                "t",
                number,
                0,
                "group.id=g",
                "session.timeout.ms=10000",
                "auto.commit.interval.ms=100",
                "auto.offset.reset=earliest",
                env=env,
            )
            for number in range(2)
        ]
        harness.until(lambda: len(events(members, "assigned")) >= 4, "the assignment")
        producer = bus.worker("produce", "t", 7, 0, "worker.pause_us=1000", env=env)
        harness.until(lambda: all(m.count("read") > 10 for m in members), "records")
        before = events(members, "assigned", "revoked", "lost")
        for days in JUMPS:
            set_clock(clock, days)
            counts = [m.count("read") for m in members]
            # After several heartbeats and commits, the assignment is unchanged.
            harness.until(
                lambda: all(m.count("read") > n + 300 for m, n in zip(members, counts)),
                "more records",
            )
            assert events(members, "assigned", "revoked", "lost", "error") == before
        (idle,) = bus.json("group", "describe", "idle")
        assert [row["committed"] for row in idle["partitions"]] == [3], idle
        assert producer.stop() == 0
        for member in members:
            assert member.stop() == 0, member.tail()
