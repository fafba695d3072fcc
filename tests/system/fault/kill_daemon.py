# SPDX-License-Identifier: Apache-2.0
"""busd is killed under load, and local traffic continues.

Producers (acks=all and acks=1) and a consumer run continuously while busd is killed at random
times and restarted. No acknowledged record is lost, duplicated, torn or reordered, and a
consumer that starts later reads the same records."""

import os
import random
import signal
import subprocess

import harness
import history
import pytest

ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 4))
PARTITIONS = 4

# Enough preallocated space for everything that the producers write while busd is down.
LARGE_SEGMENTS = {"log.segment.bytes": 1 << 26, "log.segment.preallocate.bytes": 1 << 24}


def seeds(default):
    """Returns the seeds in SHMBUS_SEED or, if it is not set, in `default`. Both are separated by
    spaces."""
    return [int(seed) for seed in os.environ.get("SHMBUS_SEED", default).split()]


def start_load(bus, topic, pause_us=300):
    """Starts producers with different durability settings, and a consumer."""
    common = (f"worker.pause_us={pause_us}",)
    producers = [
        bus.worker("produce", topic, 1, 0, "acks=all", *common),
        bus.worker("produce", topic, 2, 0, "acks=1", *common),
        bus.worker("produce", topic, 3, 0, "acks=all", "linger.ms=1", *common),
        bus.worker("produce", topic, 4, 0, "acks=1", "compression.type=zstd", *common),
    ]
    reader = bus.worker("consume", topic, 9, 0)
    for worker in producers:
        worker.wait_for_lines("ack", 40)  # enough keys to attach every partition
    reader.wait_for_lines("read", 1)
    return producers, reader


def end_load(bus, topic, producers, reader, min_acked):
    for worker in producers:
        assert worker.stop() == 0, worker.tail()
    late = bus.read_all(topic)
    total = sum(1 for line in late if line.startswith("read"))
    reader.until(
        lambda r: r.count("read") + r.count("torn") >= total, "the consumer to see everything"
    )
    assert reader.stop() == 0, reader.tail()
    history.expect_valid(producers, late, [reader], min_acked)


def killed_at_random(seed, settings):
    """With small segments, producers may use up the preallocated space and block until the
    restart."""
    rng = random.Random(seed)
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        producers, reader = start_load(bus, "t")
        for _ in range(ROUNDS):
            rng.choice(producers).wait_for_lines("ack", rng.randrange(1, 300))
            bus.kill()
            if settings is LARGE_SEGMENTS:
                for worker in producers:
                    worker.wait_for_lines("ack", rng.randrange(1, 20))
                reader.wait_for_lines("read", 1)
            bus.start()
        end_load(bus, "t", producers, reader, 1000)
        assert bus.stop() == 0, bus.busd.tail()


@pytest.mark.parametrize("seed", seeds("1 2"))
def test_killed_at_random(seed):
    """Killed at random times, seed {seed}."""
    killed_at_random(seed, LARGE_SEGMENTS)


@pytest.mark.parametrize("seed", seeds("3 4"))
def test_killed_with_small_segments(seed):
    """Killed at random times with small segments, seed {seed}."""
    killed_at_random(seed, harness.SMALL_SEGMENTS)


@pytest.mark.parametrize("seed", seeds("3"))
def test_killed_while_it_starts(seed):
    """Killed during startup, seed {seed}.

    Kills busd at a random point of its startup, measured in system calls."""
    rng = random.Random(seed)
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        producers, reader = start_load(bus, "t")
        bus.kill()
        for _ in range(ROUNDS):
            bus.launch(env=bus.environment(fault=f"before:any:{rng.randrange(1, 200)}:kill"))
            one = rng.choice(producers)
            goal = one.count("ack") + 1
            # A busd that dies this early does not preallocate, so the producer may block.
            one.until(
                lambda p, goal=goal: p.count("ack") >= goal or is_blocked(p),
                "an acknowledgement, or the producer to block",
            )
            bus.kill()
        bus.start()
        end_load(bus, "t", producers, reader, 20)


def test_down_until_preallocation_is_used():
    """Producers block when the preallocated segments are full, and continue when busd is back."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        producer = bus.worker("produce", "t", 1, 0, "acks=1", "worker.size=30000")
        producer.wait_for_lines("ack", 100)
        bus.kill()
        # The active and the spare segment hold at most 2 MiB.
        before = producer.count("ack")
        producer.until(lambda p: p.count("send") == p.count("ack") + 1, "a pending send")
        harness.until(lambda: is_blocked(producer), "the producer to run out of space")
        assert producer.count("ack") - before < 400, "more was written than was preallocated"
        bus.start()
        producer.wait_for_lines("ack", 200)
        assert producer.stop() == 0, producer.tail()
        history.expect_valid([producer], bus.read_all("t"), min_acked=300)


def is_blocked(producer):
    """Returns true if the producer is asleep in the kernel with one unacknowledged record."""
    sends = producer.count("send")
    with open(f"/proc/{producer.pid}/stat", encoding="ascii") as stat:
        asleep = stat.read().rsplit(")", 1)[1].split()[0] == "S"
    return asleep and producer.count("send") == sends == producer.count("ack") + 1


def test_same_generation():
    """A restart keeps the shm generation.

    With clients attached, a restarted busd adopts the shared memory without scanning the log."""
    with harness.Bus(settings=LARGE_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        producers, reader = start_load(bus, "t", pause_us=2000)
        pages = bus.generations()
        assert len(pages) == PARTITIONS, pages
        inodes = [os.stat(bus.shm_directories()[0] / page).st_ino for page in pages]
        for end in (bus.kill, bus.stop, bus.kill):
            end()
            bus.start()
            for worker in producers:
                worker.wait_for_lines("ack", 5)
            assert bus.generations() == pages
            assert [os.stat(bus.shm_directories()[0] / page).st_ino for page in pages] == inodes
        end_load(bus, "t", producers, reader, 50)


def test_upgrade():
    """An upgrade under load.

    Clients keep running through the steps of a package upgrade: SIGTERM, then a new start."""
    with harness.Bus(settings=LARGE_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", PARTITIONS)
        producers, reader = start_load(bus, "t")
        for _ in range(3):
            assert bus.stop() == 0, bus.busd.tail()
            for worker in producers + [reader]:
                worker.wait_for_lines("read" if worker is reader else "ack", 10)
            bus.start()
            for worker in producers:
                worker.wait_for_lines("ack", 50)
        end_load(bus, "t", producers, reader, 500)


def test_down_with_attached_clients():
    """Producers with acks=all do not need busd.

    While busd is down, new clients fail, but attached ones still produce with acks=all."""
    with harness.Bus(settings=LARGE_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        producer = bus.worker("produce", "t", 1, 0, "acks=all", "worker.pause_us=1000")
        durable = bus.worker("consume", "t", 9, 0, "isolation.level=read_durable")
        producer.wait_for_lines("ack", 1)
        durable.wait_for_lines("read", 1)
        bus.kill()
        done = bus.busctl("topic", "list", check=False)
        assert done.returncode == 1 and str(bus.socket) in done.stderr, done
        producer.wait_for_lines("ack", 50)
        durable.wait_for_lines("read", 50)
        bus.start()
        end_load(bus, "t", [producer], durable, 50)


def test_flushed_late():
    """A flush after many rolls does not need busd.

    A producer that flushes only on close does not need busd for it, even after many rolls."""
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, "flush.interval.ms": 3600000}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        writer = bus.worker("script", "t", 0, 0, stdin=subprocess.PIPE)

        def has_three_unflushed_rolls():
            """A producer that has had to wait for space may flush, so this can take longer."""
            end = bus.partitions("t")[0]["end_offset"] + 500
            writer.popen.stdin.write(f"0 - {'20' * 1000}\n".encode() * 500)
            writer.popen.stdin.flush()
            harness.until(lambda: bus.partitions("t")[0]["end_offset"] == end, "the records")
            durable = bus.partitions("t")[0]["durable_offset"]
            return sum(int(p.stem) > durable for p in bus.partition_dir("t").glob("0*.log")) >= 3

        harness.until(has_three_unflushed_rolls, "four unflushed segments")
        bus.kill()
        writer.popen.stdin.close()
        assert writer.wait() == 0, writer.tail()


def test_memory_topic():
    """An in-memory topic survives a restart of busd, but not a reboot."""
    with harness.Bus(settings=LARGE_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "m", "-c", "storage.type=memory")
        # Little space is preallocated in memory, and it must last while busd is down.
        producers, reader = start_load(bus, "m", pause_us=5000)
        for _ in range(3):
            bus.kill()
            for worker in producers:
                worker.wait_for_lines("ack", 10)
            bus.start()
            for worker in producers:
                worker.wait_for_lines("ack", 10)
        end_load(bus, "m", producers, reader, 100)
        assert bus.stop() == 0
        bus.remove_shared_memory()
        bus.start()
        assert bus.busctl("consume", "-e", "m").stdout == ""
        bus.busctl("produce", "m", stdin="after the boot\n")
        assert bus.busctl("consume", "-e", "m").stdout == "after the boot\n"


@pytest.mark.parametrize("seed", seeds("7"))
def test_producers_killed_too(seed):
    """Producers are killed as well, seed {seed}.

    Their acknowledged records survive, and other producers continue."""
    rng = random.Random(seed)
    with harness.Bus(settings=LARGE_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 2)
        dead = []
        survivor = bus.worker("produce", "t", 1, 0, "acks=1", "worker.pause_us=100")
        reader = bus.worker("consume", "t", 99, 0)
        for number in range(10, 20):
            victim = bus.worker("produce", "t", number, 0, f"acks={rng.choice(('1', 'all'))}")
            victim.wait_for_lines("ack", rng.randrange(1, 200))
            victim.signal(signal.SIGKILL)
            if number % 3 == 0:
                bus.kill()
            victim.wait()
            survivor.wait_for_lines("ack", 5)
            if number % 3 == 0:
                bus.start()
            dead.append(victim)
        assert survivor.stop() == 0, survivor.tail()
        late = bus.read_all("t")
        reader.until(lambda r: r.count("read") >= len(late) - 2, "the consumer to see everything")
        reader.stop()
        history.expect_valid(dead + [survivor], late, [reader], 10)
