# SPDX-License-Identifier: Apache-2.0
"""A producer is stopped while it holds the append lock, and resumes after busd has
evicted it. Other clients continue in the meantime, and never see its late writes."""

import random
import re
import signal
import struct
import subprocess

import harness
import history

SEED = 4
LOAN_BYTES = 50000
STOPS = 60  # for the producer that is stopped at random times
STOPS_MAX = 1500
EVICTIONS = 2  # the number of stops that must occur while the lock is held

DIRECT = ("acks=1", "worker.pause_us=2000")
VIA_BROKER = ("acks=1", "direct=never", "worker.pause_us=2000")
EXCLUSIVE = "exclusive=true"
BIAS_TAG = 0x2B
EVICTION_MESSAGE = "evicted thread .*; started shm generation"


def start(bus, lock_timeout_ms):
    bus.settings.update(harness.SMALL_SEGMENTS)
    bus.settings["append.lock.timeout.ms"] = lock_timeout_ms
    bus.start()
    bus.busctl("topic", "create", "t")


def start_clients(bus, direct=2):
    """Starts direct producers, one that writes via the broker, and a consumer."""
    producers = [bus.worker("produce", "t", i + 1, 0, *DIRECT) for i in range(direct)]
    producers.append(bus.worker("produce", "t", direct + 1, 0, *VIA_BROKER))
    for producer in producers:
        producer.wait_for_lines("ack", 3)
    reader = bus.worker("consume", "t", 0, 0)
    reader.wait_for_lines("read", 3)
    return producers, reader


def expect_progress(producers, reader, more=30):
    """Asserts that all clients still make progress."""
    for producer in producers:
        producer.wait_for_lines("ack", more)
    reader.wait_for_lines("read", more)


def finish(bus, producers, reader):
    """Stops all processes, then checks the history and the files on disk."""
    for producer in producers:
        assert producer.stop() == 0, producer.tail()
    acked = sum(producer.count("ack") for producer in producers)
    reader.until(
        lambda r: r.count("read") >= acked, "the consumer to read every acknowledged record"
    )
    assert reader.stop() == 0, reader.tail()
    history.expect_valid(producers, bus.read_all("t"), [reader], min_acked=100)
    assert bus.stop() == 0, bus.busd.tail()
    summary = bus.json("log", "verify", bus.partition_dir("t"))[-1]
    assert summary["damages"] == 0 and summary["records"] == acked, (summary, acked)


def evictions(bus):
    return len(re.findall(EVICTION_MESSAGE, bus.busd.err()))


def stop_with_loan(bus, *settings):
    """Returns a worker that is stopped while it holds the append lock."""
    loan = bus.worker(
        "loan", "t", 9, 1, f"worker.size={LOAN_BYTES}", *settings, stdin=subprocess.PIPE
    )
    loan.wait_for_line("^lent$")
    loan.signal(signal.SIGSTOP)
    loan.wait_stopped()
    return loan


def resume_and_commit(loan):
    """Resumes the worker, which writes to its loan again and commits. Returns its last line."""
    loan.signal(signal.SIGCONT)
    loan.popen.stdin.write(b"go\n")
    loan.popen.stdin.close()
    assert loan.wait() == 0, loan.tail()
    return loan.lines()[-1]


def test_stopped_with_a_loan(bus):
    """A writer that is stopped while it holds the lock is evicted."""
    start(bus, 2000)  # longer than any other producer waits for a CPU
    producers, reader = start_clients(bus)
    before = bus.generations()
    loan = stop_with_loan(bus)
    expect_progress(producers, reader)
    bus.busd.wait_for_line(EVICTION_MESSAGE)
    after = bus.generations()
    assert len(after) == 1 and after != before, (before, after)
    expect_progress(producers, reader)
    result = resume_and_commit(loan)
    assert result.startswith("commit EVICTED") and "append.lock.timeout.ms" in result, result
    expect_progress(producers, reader)
    assert (
        bus.generations() == after and evictions(bus) == 1
    ), "only the stopped producer must be evicted"
    finish(bus, producers, reader)


def test_stopped_briefly(bus):
    """A briefly stopped writer keeps its loan.

    No other producer waits for the lock, and the commit comes before the lock timeout."""
    start(bus, 60000)
    producers, reader = start_clients(bus, direct=1)
    for producer in producers:
        assert producer.stop() == 0, producer.tail()
    loan = stop_with_loan(bus)
    result = resume_and_commit(loan)
    assert result.startswith("commit NONE"), result
    reader.wait_for_line("^torn 0 ")  # proves that a consumer would report the loan's bytes
    assert evictions(bus) == 0, bus.busd.tail()


def test_stopped_at_random(bus):
    """A writer that is stopped at random times holds up no other."""
    rng = random.Random(SEED)
    start(bus, 10)
    producers, reader = start_clients(bus, direct=1)
    victim = bus.worker("produce", "t", 9, 0, "acks=1", "worker.size=300000", "worker.pause_us=200")
    victim.wait_for_lines("ack", 1)
    stops = 0
    while stops < STOPS or (evictions(bus) < EVICTIONS and stops < STOPS_MAX):
        for _ in range(rng.randrange(20000)):
            pass  # a random delay
        victim.signal(signal.SIGSTOP)
        victim.wait_stopped()
        expect_progress(producers, reader, more=4)
        victim.signal(signal.SIGCONT)
        victim.wait_for_lines("ack", rng.randrange(1, 4))
        stops += 1
    print(f"# {stops} stops, {evictions(bus)} evictions", flush=True)
    assert evictions(bus) >= EVICTIONS, f"too few of {stops} stops occurred while the lock was held"
    finish(bus, producers + [victim], reader)


def test_stopped_in_a_recycled_file(bus):
    """A writer that is stopped in a recycled file corrupts no record.

    The evicted writer still has its file mapped, so busd must never recycle that one."""
    bus.settings["append.lock.timeout.ms"] = 2000
    bus.start()
    bus.busctl("topic", "create", "t", "--memory", "4m")
    producer = bus.worker("produce", "t", 1, 0, "worker.size=100000", "worker.pause_us=500")
    reader = bus.worker("consume", "t", 0, 0, "auto.offset.reset=latest")
    producer.wait_for_lines("ack", 150)  # a lap takes about 80
    loan = stop_with_loan(bus)
    with open(f"/proc/{loan.pid}/maps") as maps:
        mapped = {int(line.split()[4]) for line in maps if ".log" in line}
    bus.busd.wait_for_line(EVICTION_MESSAGE)
    expect_progress([producer], reader, more=150)
    with bus.paused():
        in_use = {path.stat().st_ino for path in bus.shm_directories()[0].glob("t-0/*.log")}
    assert mapped and in_use and not mapped & in_use, (mapped, in_use)
    assert resume_and_commit(loan).startswith("commit EVICTED"), loan.tail()
    expect_progress([producer], reader)
    assert reader.count("torn") == producer.count("fail") == 0, reader.tail() + producer.tail()


def test_killed_with_a_loan(bus):
    """A writer that is killed while it holds the lock holds up no other.

    The kernel releases the lock of a dead owner, so busd does not need to evict it."""
    start(bus, 60000)
    producers, reader = start_clients(bus)
    before = bus.generations()
    for _ in range(5):
        loan = stop_with_loan(bus)
        loan.kill()
        expect_progress(producers, reader)
    assert bus.generations() == before and evictions(bus) == 0, bus.busd.tail()
    finish(bus, producers, reader)


def lock_words(bus):
    """Returns the append lock and the bias holder of the only partition."""
    (page,) = (path for path in bus.objects() if path.suffix == ".ctl")
    return struct.unpack_from("=II", page.read_bytes(), 128)


def stop_in_short_append(bus, number, *settings):
    """Returns a producer that is stopped while it encodes a record in the log."""
    victim = bus.worker("produce", "t", number, 0, *DIRECT, "worker.stop_in=3", *settings)
    victim.wait_stopped()
    assert lock_words(bus)[EXCLUSIVE in settings] == victim.pid, lock_words(bus)
    return victim


def test_stopped_in_a_short_append(bus):
    """A writer that is stopped in a short append loses no record.

    The evicted producer sends its record again, and the log has it once."""
    start(bus, 500)
    producers, reader = [], bus.worker("consume", "t", 0, 0)
    for round_number, settings in enumerate(((), (EXCLUSIVE,))):
        victim = stop_in_short_append(bus, 10 + round_number, *settings)
        other = bus.worker("produce", "t", 1 + round_number, 0, *VIA_BROKER)
        expect_progress([other], reader)
        bus.busd.wait_for_line(f"evicted thread {victim.pid},")
        victim.signal(signal.SIGCONT)
        expect_progress([victim, other], reader)
        assert victim.stop() == 0 and other.stop() == 0, victim.tail() + other.tail()
        assert victim.count("fail") == 0, victim.tail()
        producers += [victim, other]
    finish(bus, producers, reader)


def test_exclusive_is_not_evicted(bus):
    """An idle or dead exclusive producer holds up no other.

    Nothing waits for an exclusive producer that is killed, or stopped between two appends. Its
    successor gets the bias, and keeps appending next to other producers."""
    start(bus, 60000)
    killed = stop_in_short_append(bus, 10, EXCLUSIVE)
    before = bus.generations()
    killed.kill()
    idle = stop_in_short_append(bus, 11, EXCLUSIVE, "worker.pause_us=200000")
    idle.signal(signal.SIGCONT)
    while True:
        idle.wait_for_lines("ack", 1)
        idle.signal(signal.SIGSTOP)
        idle.wait_stopped()
        lock, holder = lock_words(bus)
        if lock >> 24 == BIAS_TAG and holder == 0:
            break
        idle.signal(signal.SIGCONT)
    producers, reader = start_clients(bus, direct=1)
    idle.kill()
    successor = bus.worker("produce", "t", 12, 0, "acks=1", EXCLUSIVE, "worker.pause_us=100")
    expect_progress(producers + [successor], reader)
    assert bus.generations() == before and evictions(bus) == 0, bus.busd.tail()
    for producer in producers + [successor]:
        assert producer.stop() == 0, producer.tail()
    violations = history.check(producers + [killed, idle, successor], bus.read_all("t"))
    assert not violations, violations[:20]
