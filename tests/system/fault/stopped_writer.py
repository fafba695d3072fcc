# SPDX-License-Identifier: Apache-2.0
"""Fault F4: a producer is stopped while it holds the append lock, and resumes after busd has
evicted it. Other clients continue in the meantime, and never see its late writes."""

import random
import signal
import subprocess

import harness
import history
import tap

SEED = 4
LOAN_BYTES = 50000
STOPS = 60  # for the producer that is stopped at random times
STOPS_MAX = 1500
EVICTIONS = 2  # the number of stops that must occur while the lock is held

DIRECT = ("acks=1", "worker.pause_us=2000")
MEDIATED = ("acks=1", "direct=never", "worker.pause_us=2000")


def start(bus, lock_timeout_ms):
    bus.settings.update(harness.SMALL)
    bus.settings["append.lock.timeout.ms"] = lock_timeout_ms
    bus.start()
    bus.busctl("topic", "create", "t")


def everybody(bus, direct=2):
    """Starts direct producers, one that writes via the broker, and a consumer."""
    producers = [bus.worker("produce", "t", i + 1, 0, *DIRECT) for i in range(direct)]
    producers.append(bus.worker("produce", "t", direct + 1, 0, *MEDIATED))
    for producer in producers:
        producer.told("ack", 3)
    reader = bus.worker("consume", "t", 0, 0)
    reader.told("read", 3)
    return producers, reader


def goes_on(producers, reader, more=30):
    """Asserts that all clients still make progress."""
    for producer in producers:
        producer.told("ack", more)
    reader.told("read", more)


def finish(bus, producers, reader):
    """Stops all processes, then checks the history and the files on disk."""
    for producer in producers:
        assert producer.stop() == 0, producer.tail()
    acked = sum(producer.count("ack") for producer in producers)
    reader.until(lambda r: r.count("read") >= acked, "the consumer to read every acknowledged record")
    assert reader.stop() == 0, reader.tail()
    history.expect_good(producers, bus.read_all("t"), [reader], least=100)
    assert bus.stop() == 0, bus.busd.tail()
    summary = bus.json("log", "verify", bus.partition_folder("t"))[-1]
    assert summary["damages"] == 0 and summary["records"] == acked, (summary, acked)


def evictions(bus):
    return bus.busd.err().count("was evicted: generation")


def lend(bus, *settings):
    """Returns a worker that is stopped while it holds the append lock."""
    loan = bus.worker(
        "loan", "t", 9, 1, f"worker.size={LOAN_BYTES}", *settings, stdin=subprocess.PIPE
    )
    loan.line("^lent$")
    loan.signal(signal.SIGSTOP)
    loan.stopped()
    return loan


def wake(loan):
    """Resumes the worker, which writes to its loan again and commits. Returns its last line."""
    loan.signal(signal.SIGCONT)
    loan.popen.stdin.write(b"go\n")
    loan.popen.stdin.close()
    assert loan.wait() == 0, loan.tail()
    return loan.lines()[-1]


def stopped_with_a_loan(bus):
    start(bus, 2000)  # longer than any other producer waits for a CPU
    producers, reader = everybody(bus)
    before = bus.generations()
    loan = lend(bus)
    goes_on(producers, reader)
    bus.busd.line("was evicted: generation")
    after = bus.generations()
    assert len(after) == 1 and after != before, (before, after)
    goes_on(producers, reader)
    told = wake(loan)
    assert told.startswith("commit EVICTED") and "append.lock.timeout.ms" in told, told
    goes_on(producers, reader)
    assert bus.generations() == after and evictions(bus) == 1, "only the stopped producer must be evicted"
    finish(bus, producers, reader)


def stopped_alone(bus):
    """No other producer waits for the lock, and the commit comes before the lock timeout."""
    start(bus, 60000)
    producers, reader = everybody(bus, direct=1)
    for producer in producers:
        assert producer.stop() == 0, producer.tail()
    loan = lend(bus)
    told = wake(loan)
    assert told.startswith("commit NONE"), told
    reader.line("^torn 0 ")  # proves that a consumer would report the loan's bytes
    assert evictions(bus) == 0, bus.busd.tail()


def stopped_at_random(bus):
    draw = random.Random(SEED)
    start(bus, 10)
    producers, reader = everybody(bus, direct=1)
    victim = bus.worker("produce", "t", 9, 0, "acks=1", "worker.size=300000", "worker.pause_us=200")
    victim.told("ack", 1)
    stops = 0
    while stops < STOPS or (evictions(bus) < EVICTIONS and stops < STOPS_MAX):
        for _ in range(draw.randrange(20000)):
            pass  # a random delay
        victim.signal(signal.SIGSTOP)
        victim.stopped()
        goes_on(producers, reader, more=4)
        victim.signal(signal.SIGCONT)
        victim.told("ack", draw.randrange(1, 4))
        stops += 1
    print(f"# {stops} stops, {evictions(bus)} evictions", flush=True)
    assert evictions(bus) >= EVICTIONS, f"too few of {stops} stops occurred while the lock was held"
    finish(bus, producers + [victim], reader)


def killed_with_a_loan(bus):
    """The kernel releases the lock of a dead owner, so busd does not need to evict it."""
    start(bus, 60000)
    producers, reader = everybody(bus)
    before = bus.generations()
    for _ in range(5):
        loan = lend(bus)
        loan.kill()
        goes_on(producers, reader)
    assert bus.generations() == before and evictions(bus) == 0, bus.busd.tail()
    finish(bus, producers, reader)


for name, function in (
    ("a writer stopped while it holds the lock", stopped_with_a_loan),
    ("a briefly stopped writer keeps its loan", stopped_alone),
    ("a writer stopped at random times", stopped_at_random),
    ("a writer killed while it holds the lock", killed_with_a_loan),
):
    with harness.Bus() as one_bus:
        tap.run(name, function, one_bus)
tap.done()
