# SPDX-License-Identifier: Apache-2.0
"""No client is stuck or permanently slowed by another one."""

import os
import pathlib
import signal
import subprocess

import harness
import history
import pytest

# busd does not flush in the background, so only the clients decide what is durable.
SETTINGS = {"flush.interval.ms": 3600000}
PAUSE = "worker.pause_us=1000"
RECORDS = 100  # too many for a test's deadline if each of them has to wait for the stopped client


@pytest.fixture
def bus():
    with harness.Bus(settings=SETTINGS) as own:
        own.start()
        own.busctl("topic", "create", "t")
        yield own


def shm_object(bus, suffix):
    (path,) = [path for path in bus.objects() if path.suffix == suffix]
    return path


def mappings(process):
    return pathlib.Path(f"/proc/{process.pid}/maps").read_text()


def produce(bus, number, count, *settings):
    worker = bus.worker("produce", "t", number, count, *settings)
    assert worker.wait() == 0, worker.tail()
    return worker


def stop_with_append_lock(bus):
    loan = bus.worker("loan", "t", 9, 1, stdin=subprocess.PIPE)
    loan.wait_for_line("^lent$")
    loan.signal(signal.SIGSTOP)
    loan.wait_stopped()


def truncate_control_page(bus):
    os.truncate(shm_object(bus, ".ctl"), 0)


def durable_consumer(bus, end_generation):
    """The consumer is waiting at an unflushed record when the shm generation ends."""
    producers = [produce(bus, 1, 1, "acks=all"), produce(bus, 2, 1, "acks=1")]
    before = bus.generations()
    reader = bus.worker("consume", "t", 0, 3, "isolation.level=read_durable")
    reader.until(lambda r: r.count("read") == 1, "the durable record")
    end_generation(bus)
    producers.append(produce(bus, 3, 1, "acks=all"))
    assert bus.generations() != before
    assert reader.wait() == 0 and reader.count("read") == 3, reader.tail()
    history.expect_valid(producers, bus.read_all("t"), [reader])


def test_durable_consumer_after_eviction(bus):
    """A read_durable consumer follows an eviction."""
    durable_consumer(bus, stop_with_append_lock)


def test_durable_consumer_after_rebuild(bus):
    """A read_durable consumer follows a rebuild."""
    durable_consumer(bus, truncate_control_page)


@pytest.mark.parametrize("state", ["running", "down"])
def test_stopped_with_flush_lock(bus, state):
    """A producer that is stopped with the flush lock holds up no other while busd is {state}."""
    busd_down = state == "down"
    others = [bus.worker(kind, "t", i, 0, PAUSE) for i, kind in enumerate(("produce", "stream"))]
    if not busd_down:
        others.append(bus.worker("produce", "t", 2, 0, PAUSE, "direct=never"))
    for worker in others:
        worker.wait_for_lines("ack", 1)
    switch = bus.directory / "on"
    env = bus.environment(fault="after:fdatasync:1:stop", when=switch)
    victim = bus.worker("produce", "t", 9, 0, PAUSE, env=env)
    victim.wait_for_lines("ack", 1)
    before = bus.generations()
    if busd_down:
        bus.kill()
    switch.touch()
    victim.wait_stopped()
    for worker in others:
        worker.wait_for_lines("ack", RECORDS)
    victim.signal(signal.SIGCONT)
    victim.wait_for_lines("ack", 10)
    if busd_down:
        bus.start()
    for worker in others + [victim]:
        assert worker.stop() == 0, worker.tail()
    assert bus.generations() == before, bus.busd.tail()
    history.expect_valid(others + [victim], bus.read_all("t"))


def test_slow_disk(bus):
    """A slow disk causes no evictions.

    Every flush exceeds the initial timeout. No client is evicted, and flushes are shared."""
    env = bus.environment(fault="before:fdatasync:1+:delay:300")
    produce(bus, 9, 1)
    before = bus.generations()
    producers = [bus.worker("produce", "t", i, 4, env=env) for i in range(8)]
    for worker in producers:
        assert worker.wait() == 0 and worker.count("ack") == 4, worker.tail()
    flushes = len((bus.directory / "faults").read_text().splitlines())
    assert flushes < 8 * 4, flushes
    assert bus.generations() == before, bus.busd.tail()


def test_failure_after_takeover(bus):
    """A flush fails after a takeover.

    A flush that fails after its lock was taken over still takes the partition offline."""
    held = bus.directory / "held"
    held.touch()
    env = bus.environment(fault="before:fdatasync:1:EIO;before:fdatasync:1:hold", when=held)
    victim = bus.worker("produce", "t", 9, 1, env=env)
    harness.until((bus.directory / "faults").exists, "a flush to start")
    assert produce(bus, 1, RECORDS).count("ack") == RECORDS
    held.unlink()
    assert victim.wait() == 0 and "KAFKA_STORAGE_ERROR" in victim.out(), victim.tail()
    late = produce(bus, 2, 1)
    assert victim.count("ack") == late.count("ack") == 0 and "offline" in late.out(), late.tail()


def test_roll_with_stopped_writer(bus):
    """A stopped writer does not prevent a roll.

    No other producer waits for the append lock, so busd must notice the stall itself."""
    produce(bus, 1, 1)
    stop_with_append_lock(bus)
    bus.busctl("topic", "alter", "t", "-c", "segment.ms=1")
    bus.busd.wait_for_line("evicted thread")
    assert len(list(bus.partition_dir("t").glob("0*.log"))) == 2


def test_new_doorbell(bus):
    """Clients share a new doorbell after a restart.

    Every process maps the doorbell of the next busd, without a new shm generation."""
    producers = [
        bus.worker("produce", "t", 1, 0, PAUSE, "acks=1"),
        bus.worker("produce", "t", 2, 0, PAUSE, "acks=1", "direct=never"),
    ]
    reader = bus.worker("consume", "t", 0, 0, "spin.us=0")

    def expect_progress():
        for worker in producers:
            worker.wait_for_lines("ack", 10)
        reader.wait_for_lines("read", 10)

    expect_progress()
    before = bus.generations()
    bus.kill()
    bus.start()
    expect_progress()
    inode = harness.until(bus.doorbells, "the log to be opened")[0].stat().st_ino
    for process in (producers[0], reader):
        process.until(lambda p: f" {inode} " in mappings(p), "the doorbell to be mapped")
    assert bus.generations() == before, bus.busd.tail()
