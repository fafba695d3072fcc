# SPDX-License-Identifier: Apache-2.0
"""Kills at specific points: busd is killed before and after each flush, rename, preallocation
and unlink.

The fault shim kills busd at the n-th call, for n = 1, 2, 3, … until the operation completes in
fewer calls. The operations are the first startup, a startup with existing data, topic creation
and deletion, segment rolls under load, the changes of a solo generation, and the repair of a
truncated segment. After each crash, busd must restart without losing data or reusing offsets."""

import contextlib
import itertools
import os
import pathlib
import re
import shutil
import stat

import harness
import history
import pytest

CALLS = ("fdatasync", "fsync", "rename", "fallocate", "ftruncate", "unlink", "pwrite")
POINTS_MAX = 40
ROLLS = 3
SOLO_CALLS = ("rename", "fallocate", "ftruncate", "unlink", "pwrite")
REPAIR_CALLS = ("fallocate", "ftruncate", "unlink@.log", "unlink@.ctl")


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


class SoloTopic:
    """A memory topic with a record of root, and a sole writer that outlives the crash. In a
    service, that record is deleted first, because the writer must wait for unfinished requests."""

    SECRET = "a record of root"

    def __init__(self, bus, name, is_service):
        self.bus, self.name, self.is_service = bus, name, is_service
        self.writer = None
        self.marked_fds = []
        self.is_corrupt = False
        writers = f"access.write=self,user:{harness.NOBODY}"
        bus.busctl("topic", "create", name, "--memory", "4m", "-c", writers)
        bus.busctl("produce", name, stdin=self.SECRET + "\n")
        self.directory = bus.memory_partition_dir(name)
        if is_service:
            bus.busctl("topic", "create", f"{name}.replies", "--memory", "256k")
            bus.busctl("topic", "delete-records", "--yes", name, "--before", "end")

    def start_writer(self):
        self.writer = self.bus.worker(
            "produce", self.name, 1, 0, "worker.pause_us=5000", preexec=harness.drop_root
        )
        self.writer.until(
            lambda w: w.count("ack") >= 3 or not self.bus.busd.alive(), "records, or busd to die"
        )

    def keep_marked_files(self):
        """Opens the marked files, and those that the writer has mapped, which must be marked."""
        for path in self.directory.iterdir():
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_mode & stat.S_ISVTX:
                    self.marked_fds.append(os.open(path, os.O_RDWR))

        mappings = pathlib.Path(f"/proc/{self.writer.pid}/map_files")
        for path in mappings.iterdir() if self.writer.count("send") else ():
            with contextlib.suppress(FileNotFoundError):
                if f"/{self.name}-0/" in os.readlink(path) and ".log" in os.readlink(path):
                    self.marked_fds.append(os.open(path, os.O_RDWR))
                    assert os.fstat(self.marked_fds[-1]).st_mode & stat.S_ISVTX, path

        if self.is_service and self.marked_fds:
            assert (self.directory / "solo-caller").read_text() == "nobody"

    def corrupt_first_batch(self):
        """Changes the timestamp of the writer's first batch, which follows the record of root."""
        with open(self.directory / f"{1:020}.log", "r+b") as segment:
            segment.seek(27)
            segment.write(b"\x7f")
        self.is_corrupt = True

    def check(self):
        """Asserts that no record is lost or repeated, and that the writer has seen only its own."""
        # A background task may have reached the fault before the writer had connected.
        harness.until(lambda: self.writer.count("send") or not self.writer.alive(), "a record")
        if not self.writer.count("send"):
            self.start_writer()

        self.writer.wait_for_lines("ack", 3)
        self.keep_marked_files()
        self.bus.busctl("produce", "-X", "direct=never", self.name, stdin=self.SECRET + "\n")
        earlier_records = self.writer.count("send")
        self.writer.wait_for_lines("ack", 3)
        self.keep_marked_files()
        assert self.writer.stop() == 0 and self.writer.count("fail") == 0, self.writer.tail()

        for fd in self.marked_fds:
            with open(fd, "rb") as file:
                assert self.SECRET.encode() not in file.read()

        acks = [line.split() for line in self.writer.lines() if line.startswith("ack")]
        expected = [(int(ack[4]), ack[2]) for ack in acks]
        rows = self.bus.json("consume", "-e", self.name)
        offsets = [offset for offset, _ in expected]
        assert offsets == sorted(set(offsets)), "an offset was used twice"
        stored = [
            (row["offset"], row["value"].split()[1]) for row in rows if row["value"] != self.SECRET
        ]

        # The invalid batch may take the writer's later ones in its segment with it.
        lost = len(expected) - len(stored)
        assert stored == expected[lost:]
        assert 1 <= lost <= earlier_records if self.is_corrupt else lost == 0
        of_root = 1 if self.is_corrupt or self.is_service else 2
        assert len(rows) - len(stored) >= of_root, "root's record is lost"


def change_solo_generation(call, change, is_service=False):
    """A solo generation starts, ends for a record of root, or is dropped for an invalid batch."""
    crashes = 0
    with harness.Bus() as bus:
        armed = bus.directory / "armed"
        secret = bus.directory / "secret"
        secret.write_text(SoloTopic.SECRET + "\n")
        os.chmod(bus.directory, 0o755)
        bus.start()
        for number, (fault, report) in enumerate(fault_points(call)):
            topic = SoloTopic(bus, f"t{number}", is_service)
            bus.kill()
            bus.start(env=bus.environment(fault=fault, when=armed))
            bus.partitions(topic.name)

            if change != "start":
                topic.start_writer()
                topic.keep_marked_files()
                assert topic.marked_fds, bus.busd.tail()
            if change == "drop":
                # The drop deletes the spare while the old control page still lists it.
                harness.until(lambda: any(topic.directory.glob("spare-*")), "a spare")

            armed.touch()
            if change == "start":
                topic.start_writer()
            elif change == "end":
                try_busctl(bus, "produce", "-X", "direct=never", topic.name, secret)
            else:
                topic.corrupt_first_batch()
                try_busctl(bus, "consume", "-e", topic.name)
            armed.unlink()

            crashed = not bus.busd.alive()
            report(crashed)
            crashes += crashed
            bus.kill()
            topic.keep_marked_files()
            bus.start()
            topic.check()
            bus.busctl("topic", "delete", topic.name)
    return crashes


def fill_for_truncation(bus, env, segment):
    """Creates the topic t. Returns the path of its solo segment, or of its active or closed
    segment on disk, and the end of the log."""
    bus.start()
    is_solo = segment == "solo"
    writers = f"access.write=self,user:{harness.NOBODY}"
    bus.busctl("topic", "create", "t", "-c", writers, *(("--memory", "4m") if is_solo else ()))

    # The checkpoint must not confirm the base offset of the sole writer's segment. The restart
    # ends the pause that root's record has begun.
    bus.busctl("produce", "t", stdin="root\n")
    bus.kill()
    bus.start(env=env)

    size = 400000 if segment == "closed" else 100
    preexec = harness.drop_root if is_solo else None
    writer = bus.worker("produce", "t", 1, 5, f"worker.size={size}", "acks=1", preexec=preexec)
    assert writer.wait() == 0 and writer.count("ack") == 5, writer.tail()

    directory = bus.memory_partition_dir("t") if is_solo else bus.partition_dir("t")
    path = directory / f"{int(is_solo):020}.log"
    assert bool(path.stat().st_mode & stat.S_ISVTX) == is_solo
    return path, 6


def try_repair(bus):
    """Reads the topic t until busd has repaired its log. Returns false if busd died before that."""
    reader = bus.worker("consume", "t", 9, 0, "auto.offset.reset=earliest", "direct=never")

    # If busd finds an invalid batch before it has noticed the file's size, it drops a solo segment.
    repaired = "t-0: (recovered to|its sole writer has stored an invalid batch)"
    harness.until(
        lambda: not bus.busd.alive() or re.search(repaired, bus.busd.err()),
        "the repair, or busd to die",
        detail=bus.busd.tail,
    )
    reader.kill()
    return try_busctl(bus, "topic", "describe", "t") is not None  # waits for the remaining steps


def repair_truncation(call, segment, is_running):
    """A segment is emptied, and busd repairs the log, at once or when it starts."""
    crashes = 0
    settings = {**harness.SMALL_SEGMENTS, "flush.interval.ms": 3600000}  # the checkpoint must lag
    with harness.Bus(settings=settings) as bus:
        armed = bus.directory / "armed"
        os.chmod(bus.directory, 0o755)
        for fault, report in fault_points(call):
            env = bus.environment(fault=fault, when=armed)
            path, end = fill_for_truncation(bus, env, segment)
            if not is_running:
                bus.kill()
            armed.touch()
            os.truncate(path, 0)
            crashed = not ((is_running or start_with_fault(bus, fault)) and try_repair(bus))
            armed.unlink()
            report(crashed)
            crashes += crashed

            bus.kill()
            bus.start()
            bus.busctl("produce", "t", stdin="next\n")
            assert bus.json("consume", "-e", "t")[-1]["offset"] == end, fault
            bus.kill()
            remove_data(bus)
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


@pytest.mark.root
@pytest.mark.parametrize("change", ("start", "end", "drop"))
def test_solo_generation(change):
    """busd is killed at each step of the {change} of a solo generation."""
    every_call(change_solo_generation, change, calls=SOLO_CALLS)


@pytest.mark.root
def test_generation_of_caller():
    """busd is killed at each step of the start of a solo generation for a caller."""
    every_call(change_solo_generation, "start", True, calls=SOLO_CALLS)


@pytest.mark.root
@pytest.mark.parametrize("segment", ("solo", "active", "closed"))
def test_truncated_segment(segment):
    """busd is killed at each step of the repair of a truncated {segment} segment."""
    every_call(repair_truncation, segment, True, calls=REPAIR_CALLS)


@pytest.mark.root
def test_segment_truncated_before_startup():
    """busd is killed at each step of a startup that finds a truncated solo segment."""
    every_call(repair_truncation, "solo", False, calls=("unlink@.log", "unlink@.ctl"))
