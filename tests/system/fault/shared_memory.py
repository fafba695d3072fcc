# SPDX-License-Identifier: Apache-2.0
"""Tests that shared memory belongs to one data directory, is removed when it is unused, and is
replaced when it is lost. If permitted, the test mounts its own /dev/shm."""

import contextlib
import ctypes
import os
import pathlib
import re
import shutil
import signal
import subprocess

import harness
import history
import kafka_wire as wire
import pytest
from generated.storing import call

SHM = pathlib.Path("/dev/shm")
MEMORY = ("-c", "storage.type=memory")


def mount_shm():
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "shm", SHM], check=True)


@pytest.fixture(scope="module", autouse=True)
def is_isolated():
    """Gives this process its own /dev/shm. Returns false if that is not permitted."""
    if os.geteuid() != 0 or ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) != 0:
        return False
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    mount_shm()
    return True


@pytest.fixture
def private_shm(is_isolated):
    if not is_isolated:
        pytest.skip("cannot mount a private /dev/shm")


@contextlib.contextmanager
def running_bus():
    """Yields a bus with the disk topic t and the memory topic m, each with the record "1"."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("topic", "create", "m", *MEMORY)
        produce(bus, "1")
        yield bus


def produce(bus, value):
    for topic in "tm":
        bus.busctl("produce", topic, stdin=f"{value}\n")


def contents(bus):
    return [bus.busctl("consume", "-e", topic).stdout.split() for topic in "tm"]


def start_another():
    with harness.Bus() as other:
        other.start()
        assert other.stop() == 0


def copy_is_independent(running):
    with running_bus() as bus, harness.Bus(settings=harness.SMALL_SEGMENTS) as copy:
        if running:
            bus.busd.signal(signal.SIGSTOP)
            bus.busd.wait_stopped()
        else:
            assert bus.stop() == 0
        shutil.copytree(bus.data, copy.data)
        if running:
            bus.busd.signal(signal.SIGCONT)
        else:
            bus.start()
        produce(bus, "2")
        copy.start()
        produce(copy, "copy")
        produce(bus, "3")
        assert contents(copy) == [["1", "copy"], ["copy"]]
        assert copy.stop() == 0 and bus.stop() == 0
        bus.start()
        assert contents(bus) == [["1", "2", "3"]] * 2


def test_copy_of_stopped_bus():
    """A copy of a stopped bus is independent."""
    copy_is_independent(False)


def test_copy_of_running_bus():
    """A copy of a running bus is independent."""
    copy_is_independent(True)


def test_moved():
    """A moved data directory keeps its shared memory."""
    with running_bus() as bus:
        writer = bus.worker("produce", "t", 1, 0, "worker.pause_us=2000")
        writer.wait_for_lines("ack", 5)
        pages = bus.generations()
        bus.kill()
        bus.data = bus.data.rename(bus.directory / "moved")
        bus.start()
        writer.wait_for_lines("ack", 5)
        assert writer.stop() == 0 and not writer.count("fail"), writer.tail()
        assert bus.generations() == pages and bus.stop() == 0
        bus.data = bus.data.rename(bus.directory / "moved again")
        start_another()
        bus.start()
        assert bus.busctl("consume", "-e", "m").stdout == "1\n"


def test_moved_to_another_parent():
    """A data directory that is moved to another parent keeps its shared memory."""
    with running_bus() as bus:
        assert bus.stop() == 0
        (bus.directory / "parent").mkdir()
        bus.data = bus.data.rename(bus.directory / "parent" / "data")
        bus.start()
        assert contents(bus) == [["1"]] * 2


def test_removed_at_stop():
    """A clean stop removes unused objects."""
    with running_bus() as bus:
        bus.busctl("topic", "delete", "m")
        files = bus.shm_directories()[0] / "m-0"
        harness.until(lambda: not files.exists(), "the deletion in the background")
        assert bus.stop() == 0 and not bus.shm_directories(), bus.objects()
        bus.start()
        assert bus.busctl("consume", "-e", "t").stdout == "1\n"
        assert "recovered" not in bus.busd.err(), bus.busd.tail()
        bus.kill()
        bus.start()  # this busd never opens the log
        assert bus.stop() == 0 and not bus.shm_directories(), bus.objects()


def test_removed_at_close():
    """Closing a log removes its objects."""
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, "max.open.partitions": 2}) as bus:
        bus.start()
        for topic in "abcd":
            bus.busctl("topic", "create", topic)
            bus.busctl("produce", topic, stdin=f"{topic}\n")
        assert len(bus.generations()) == 2, bus.generations()
        assert bus.busctl("consume", "-e", "a").stdout == "a\n"


def test_reclaimed():
    """The leftovers of a deleted data directory are reclaimed."""
    with running_bus() as bus:
        (directory,) = bus.shm_directories()
        start_another()
        bus.kill()
        start_another()
        with (directory / bus.generations()[0]).open("rb"):
            shutil.rmtree(bus.data)
            start_another()
            assert (directory / "m-0").exists(), "a client still uses the directory"
        start_another()
        assert not directory.exists()


def empty(bus):
    for path in bus.shm_directories():
        shutil.rmtree(path)


def delete_files(bus):
    subprocess.run(["find", *bus.shm_directories(), "-type", "f", "-delete"], check=True)


def replace(_):
    mount_shm()


def take_name(bus):
    """Another user creates a directory with the name of the deleted one."""
    (path,) = bus.shm_directories()
    shutil.rmtree(path)
    (path / "m-0").mkdir(parents=True)
    os.chown(path, harness.NOBODY, harness.NOBODY)
    return path / "m-0"


def lost_while_running(fault):
    with running_bus() as bus:
        bus.busctl("topic", "create", "load")
        writer = bus.worker("produce", "load", 1, 0, "worker.pause_us=2000")
        reader = bus.worker("consume", "load", 0, 0)
        reader.wait_for_lines("read", 5)
        bus.busd.signal(signal.SIGSTOP)
        bus.busd.wait_stopped()
        trap = fault(bus)
        bus.busd.signal(signal.SIGCONT)
        harness.until(
            lambda: sum(page.endswith("-2.ctl") for page in bus.generations()) == 3,
            "new shm generations",
            detail=bus.busd.tail,
        )
        produce(bus, "2")
        assert contents(bus) == [["1", "2"], ["2"]]
        assert bus.partitions("m")[0]["end_offset"] == 2, "an offset was reused"
        problems = {each["check"]: each["message"] for each in bus.json("status")[0]["problems"]}
        assert re.findall(r"(\w+)-0", problems.get("data_loss", "")) == ["m"], problems
        reader.wait_for_lines("read", 20)
        assert writer.stop() == 0 and reader.stop() == 0, writer.tail() + reader.tail()
        history.expect_valid([writer], bus.read_all("load"), [reader])
        assert not trap or not list(trap.iterdir())


def test_emptied():
    """/dev/shm is emptied."""
    lost_while_running(empty)


def test_files_deleted():
    """The files in /dev/shm are deleted."""
    lost_while_running(delete_files)


@pytest.mark.usefixtures("private_shm")
def test_replaced():
    """/dev/shm is replaced."""
    lost_while_running(replace)


@pytest.mark.usefixtures("private_shm")
def test_name_taken():
    """Another user takes the directory's name."""
    lost_while_running(take_name)


def test_lost_while_down():
    """/dev/shm is emptied while busd is down.

    A stopped producer neither blocks the partition nor appends to the old segment later."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        old = bus.worker("produce", "t", 1, 0, "worker.pause_us=2000")
        old.wait_for_lines("ack", 5)
        bus.kill()
        empty(bus)
        old.wait_for_lines("ack", 5)
        old.signal(signal.SIGSTOP)
        old.wait_stopped()
        bus.start()
        new = bus.worker("produce", "t", 2, 10)
        assert new.wait() == 0, new.tail()
        old.signal(signal.SIGCONT)
        old.wait_for_lines("ack", 20)
        assert old.stop() == 0, old.tail()
        history.expect_valid([old, new], bus.read_all("t"))


def test_active_segment_deleted():
    """The active segment of a memory topic is deleted."""
    with running_bus() as bus:
        bus.busctl("produce", "m", stdin=("x" * 1000 + "\n") * 1500)
        (directory,) = bus.shm_directories()
        harness.until(lambda: len(list(directory.glob("m-0/0*.log"))) > 1, "a second segment")
        active = max(directory.glob("m-0/0*.log"))
        active.unlink()
        harness.until(lambda: "m-0: recovered" in bus.busd.err(), "the recovery")
        bus.busctl("produce", "m", stdin="2\n")
        assert bus.partitions("m")[0]["end_offset"] == 1502, "an offset was reused"
        values = contents(bus)[1]
        assert (values[0], values[-1], len(values)) == ("1", "2", int(active.stem) + 1)


def test_lost_on_a_full_disk():
    """/dev/shm is emptied while the disk is full.

    A producer that busd could not stop through writers.lock gets no direct access."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        env = bus.environment(fault="before:pwrite@writers.lock:1+:ENOSPC")
        bus.start(env=env)
        bus.busctl("topic", "create", "t")
        writer = bus.worker("produce", "t", 1, 0, "worker.pause_us=2000")
        writer.wait_for_lines("ack", 5)
        bus.kill()
        empty(bus)
        bus.start(env=env)
        assert bus.partitions("t")[0]["end_offset"] >= 5
        writer.wait_for_lines("ack", 5)
        assert writer.stop() == 0 and not writer.count("fail"), writer.tail()
        history.expect_valid([writer], bus.read_all("t"))


@pytest.mark.usefixtures("private_shm")
def test_full():
    """/dev/shm is full."""
    with running_bus() as bus:
        assert bus.stop() == 0
        with open(SHM / "ballast", "wb", buffering=0) as ballast:
            os.unlink(SHM / "ballast")
            with contextlib.suppress(OSError):
                while True:
                    ballast.write(bytes(1 << 20))
            bus.start()
            bus.busctl("topic", "create", "load")
            writer = bus.worker("produce", "load", 1, 0, "worker.pause_us=2000")
            writer.wait_for_lines("ack", 5)
            assert bus.busctl("consume", "-e", "t").stdout == "1\n"
            bus.kill()
            writer.wait_for_lines("ack", 5)
            bus.start()
            harness.until(lambda: "load-0: recovered" in bus.busd.err(), "the recovery")
            writer.wait_for_lines("ack", 5)
            assert writer.stop() == 0, writer.tail()
            history.expect_valid([writer], bus.read_all("load"))
        produce(bus, "2")
        assert contents(bus) == [["1", "2"]] * 2


def test_new_match_without_space(private_shm):
    """A reader of a pattern waits for a new topic that does not fit, and then reads it."""
    with running_bus() as bus:
        reader = bus.worker("consume", "^new", 0, 1)
        reader.until(lambda _: "no topic matches" in reader.err(), "the assignment")

        filler = SHM / "filler"
        subprocess.run(["dd", "if=/dev/zero", f"of={filler}", "bs=4k"], capture_output=True)
        try:
            bus.busctl("topic", "create", "new", *MEMORY)
            done = bus.busctl("produce", "new", stdin="lost\n", check=False)
            assert "check /dev/shm" in done.stderr, done
            reader.until(lambda _: "cannot open new partitions" in reader.err(), "the warning")
        finally:
            filler.unlink()

        assert bus.worker("produce", "new", 1, 1).wait() == 0
        assert (reader.wait(), reader.count("read"), reader.count("error")) == (0, 1, 0)


def test_growth_leaves_room(private_shm):
    """One large message takes the smaller size if the roomy one is most of /dev/shm."""
    with harness.Bus() as bus:
        bus.start()
        assert bus.worker("produce", "log", 1, 1, "create.topics=memory").wait() == 0
        with wire.Client(bus.socket) as client:
            call(client, "GrowTopic", topic="log", batch_bytes=5_000_000, timeout_ms=60000)
        settings = bus.json("topic", "describe", "log")[0]["settings"]
        assert {each["name"]: each["value"] for each in settings}["memory.bytes"] == "20m"
