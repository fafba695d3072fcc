# SPDX-License-Identifier: Apache-2.0
"""Kills at specific points: busd is killed before and after each flush, rename, preallocation
and unlink.

The fault shim kills busd at the n-th call, for n = 1, 2, 3, … until the operation completes in
fewer calls. The operations are the first startup, a startup with existing data, topic creation
and deletion, and segment rolls under load. After each crash, busd must restart without losing
data."""

import itertools
import shutil

import harness
import history

CALLS = ("fdatasync", "fsync", "rename", "fallocate", "ftruncate", "unlink", "pwrite")
POINTS_MAX = 40
ROLLS = 3


def fault_points(call):
    """Yields (fault, report) for a kill before, then after, the n-th call. Each series ends when
    the caller calls report(False)."""
    for when in ("before", "after"):
        for n in range(1, POINTS_MAX + 1):
            result = []
            yield f"{when}:{call}:{n}:kill", result.append
            if not result[0]:
                break


def start_with_fault(bus, fault):
    """Starts busd with the fault. Returns true if it became ready."""
    try:
        bus.start(env=bus.environment(fault=fault))
        return True
    except RuntimeError:
        assert bus.busd.wait() == -9, bus.busd.tail()
        return False


def remove_data(bus):
    """Removes the data directory and the shared memory."""
    bus.remove_shared_memory()
    shutil.rmtree(bus.data, ignore_errors=True)


def first_start(call):
    crashes = 0
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        for fault, report in fault_points(call):
            ready = start_with_fault(bus, fault)
            report(not ready)
            bus.kill()
            crashes += not ready
            bus.start()
            bus.busctl("topic", "create", "t")
            bus.busctl("produce", "t", stdin="works\n")
            assert bus.busctl("consume", "-e", "t").stdout == "works\n"
            assert bus.stop() == 0, bus.busd.tail()
            remove_data(bus)
    return crashes


def try_busctl(bus, *arguments):
    """Runs busctl and returns its output, or None if busd died before it finished."""
    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket]
    process = bus.spawn(busctl + list(arguments), "busctl", env=bus.environment())
    harness.until(
        lambda: not bus.busd.alive() or not process.alive(),
        "busctl to finish or busd to die",
        detail=process.tail,
    )
    done = process.popen.poll() == 0
    process.kill()
    if not done:
        assert bus.busd.wait() == -9, process.tail() + bus.busd.tail()
    return process.out() if done else None


def start_on_data(call, reboot):
    """Starts after a crash. After a reboot busd scans the log; otherwise it adopts the shared
    memory."""
    crashes = 0
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 2)
        producer = bus.worker("produce", "t", 1, 40, "worker.size=60000", "acks=all")
        assert producer.wait() == 0, producer.tail()
        bus.kill()
        for fault, report in fault_points(call):
            if reboot:
                bus.remove_shared_memory()
            text = try_busctl(bus, "consume", "-e", "t") if start_with_fault(bus, fault) else None
            report(text is None)
            crashes += text is None
            bus.kill()
            bus.start()
            assert len(bus.busctl("consume", "-e", "t").stdout.splitlines()) == 40
            bus.kill()
        bus.start()
        history.expect_valid([producer], bus.read_all("t"), min_acked=40)
    return crashes


def create_and_delete_topic(call):
    """Topic creation and deletion are atomic across a crash."""
    crashes = 0
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        armed = bus.directory / "armed"
        for fault, report in fault_points(call):
            bus.start(env=bus.environment(fault=fault, when=armed))
            armed.touch()
            crashed = False
            for command in (["create", "made", "-p", "3"], ["delete", "made"]):
                crashed = crashed or try_busctl(bus, "topic", *command) is None
            armed.unlink()
            report(crashed)
            crashes += crashed
            bus.kill()
            bus.start()
            existing = [row["topic"] for row in bus.json("topic", "list")]
            assert existing in ([], ["made"]), existing
            done = bus.busctl("topic", "create", "made", "-p", "3", check=False)
            assert (done.returncode != 0) == bool(existing), done
            bus.busctl("produce", "-p", "2", "made", stdin="works\n")
            assert bus.busctl("consume", "-e", "made").stdout == "works\n"
            bus.busctl("topic", "delete", "made")
            topics = bus.data / "topics"
            harness.until(
                lambda: not list(topics.iterdir()),
                "the directories to be deleted",
                detail=bus.busd.tail,
            )
            assert bus.stop() == 0, bus.busd.tail()
    return crashes


def rolls(call, acks):
    """Segments fill and roll under a producer that outlives every crash."""
    crashes = 0
    settings = {**harness.SMALL_SEGMENTS, **harness.EAGER_CHECKPOINTS, "flush.interval.ms": 50}
    with harness.Bus(settings=settings) as bus:
        armed = bus.directory / "armed"
        bus.start()
        bus.busctl("topic", "create", "t")
        producer = bus.worker(
            "produce", "t", 1, 0, f"acks={acks}", "worker.size=100000", "worker.pause_us=1000"
        )
        reader = bus.worker("consume", "t", 9, 0)
        reader.wait_for_lines("read", 1)
        bus.kill()
        for fault, report in fault_points(call):
            bus.start(env=bus.environment(fault=fault, when=armed))
            armed.touch()
            # A segment holds about 20 of these values.
            goal = producer.count("ack") + 25 * ROLLS
            producer.until(
                lambda p, goal=goal: not bus.busd.alive() or p.count("ack") >= goal,
                "segment rolls, or busd to die",
            )
            crashed = not bus.busd.alive()
            armed.unlink()
            report(crashed)
            crashes += crashed
            bus.kill()
        bus.start()
        assert producer.stop() == 0, producer.tail()
        late = bus.read_all("t")
        reader.until(
            lambda r: r.count("read") + r.count("torn") >= len(late) - 1,
            "the consumer to read everything",
        )
        assert reader.stop() == 0, reader.tail()
        history.expect_valid([producer], late, [reader], 30)
        summary = bus.json("log", "verify", bus.data)[-1]
        assert summary["damages"] == 0, summary
        left = [p.name for p in bus.partition_dir("t").iterdir() if p.name.startswith("spare-")]
        assert len(left) <= 1, left
        assert bus.stop() == 0, bus.busd.tail()
    return crashes


def recycling(call):
    """A memory topic recycles its segments under clients that outlive every crash."""
    crashes = 0
    with harness.Bus() as bus:
        armed = bus.directory / "armed"
        bus.start()
        bus.busctl("topic", "create", "t", "--memory", "4m")
        producer = bus.worker("produce", "t", 1, 0, "worker.size=400000", "worker.pause_us=1000")
        reader = bus.worker("consume", "t", 9, 0, "auto.offset.reset=earliest")
        reader.wait_for_lines("read", 1)
        for when, nth in itertools.product(("before", "after"), (1, 2)):
            bus.kill()
            bus.start(env=bus.environment(fault=f"{when}:{call}:{nth}:kill", when=armed))
            producer.wait_for_lines("ack", 50)  # busd recycles only files that it has created
            armed.touch()
            assert bus.busd.wait() == -9, bus.busd.tail()
            armed.unlink()
            crashes += 1
        bus.start()
        producer.wait_for_lines("ack", 50)
        assert producer.stop() == 0, producer.tail()
        acks = [line.split() for line in producer.lines() if line.startswith(("ack", "fail"))]
        assert all(ack[0] == "ack" and ack[2] == ack[4] for ack in acks), producer.tail()
        reader.wait_for_line(f"^read 0 {len(acks) - 1} ")
        for words in map(str.split, reader.lines()):
            assert words[0] == "read" and words[2] == words[4], words
        kept = bus.json("consume", "-e", "t")
        assert kept and all(row["offset"] == int(row["value"].split()[1]) for row in kept)
    return crashes


def every_call(what, *arguments, calls=CALLS):
    """Runs the case for each call. Checks that busd crashed, since the case would otherwise pass
    trivially."""
    crashes = {call: what(call, *arguments) for call in calls}
    print(f"# crashes: {crashes}", flush=True)
    assert sum(crashes.values()) >= 1, crashes


def test_first_startup():
    """busd is killed at each step of the first startup."""
    every_call(first_start)


def test_startup_adopts_shared_memory():
    """busd is killed at each step of a startup that adopts the shared memory."""
    every_call(start_on_data, False)


def test_startup_scans_log():
    """busd is killed at each step of a startup that scans the log."""
    every_call(start_on_data, True)


def test_topic_creation_and_deletion():
    """busd is killed at each step of the creation and the deletion of a topic."""
    every_call(create_and_delete_topic)


def test_rolls_with_acks_1():
    """busd is killed at each step of rolls under load, with acks=1."""
    every_call(rolls, "1")


def test_rolls_with_acks_all():
    """busd is killed at each step of rolls under load, with acks=all."""
    every_call(rolls, "all", calls=("fdatasync", "rename"))


def test_recycling():
    """busd is killed at each step of the recycling of segments."""
    every_call(recycling, calls=("unlink", "rename"))
