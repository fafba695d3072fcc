# SPDX-License-Identifier: Apache-2.0
"""Retried batches appear in the log exactly once and in order.

Producers that write via the broker have several batches in flight while busd is killed. Many
responses are lost, so the producers cannot know what was appended. With idempotence, nothing is
duplicated or reordered. One producer writes directly, and falls back to the broker when the log
has no preallocated space."""

import os
import random
import struct
import subprocess

import harness
import history
import kafka_wire

ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 3))
STREAM = (
    "worker.pause_us=500",
    "batch.size=600",
    "retry.backoff.ms=5",
    "worker.size=300",
    "buffer.memory=65536",
)


def start_producers(bus):
    return [
        bus.worker("stream", "t", 1, 0, "direct=never", *STREAM),
        bus.worker("stream", "t", 2, 0, "direct=never", "compression.type=zstd", *STREAM),
        bus.worker("stream", "t", 3, 0, "direct=never", "linger.ms=2", *STREAM),
        bus.worker("produce", "t", 4, 0, "direct=never", "worker.pause_us=100"),
        bus.worker("stream", "t", 5, 0, "enable.idempotence=true", *STREAM),
    ]


def finish(bus, producers):
    for worker in producers:
        before = worker.count("ack")
        worker.until(lambda w: w.count("ack") > before + 20, "more acknowledgements")
        assert worker.stop() == 0, worker.tail()
        assert worker.count("fail") == 0, worker.tail()
        assert worker.count("ack") == worker.count("send"), worker.tail()
    history.expect_valid(producers, bus.read_all("t"), min_acked=500)
    assert bus.stop() == 0, bus.busd.tail()


def killed_at_random(seed, settings):
    rng = random.Random(seed)
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 2)
        producers = start_producers(bus)
        for _ in range(ROUNDS):
            rng.choice(producers).wait_for_lines("ack", rng.randrange(1, 200))
            bus.kill()
            bus.start()
        finish(bus, producers)


def test_killed_at_random():
    """busd is killed at random times, seed 1."""
    killed_at_random(1, {})


def test_killed_at_random_with_small_segments():
    """busd is killed at random times, small segments."""
    killed_at_random(2, harness.SMALL_SEGMENTS)


def killed_between_append_and_response(seed):
    """The worst case: the batch is in the log, but its producer gets no response."""
    rng = random.Random(seed)
    with harness.Bus(settings={}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 2)
        producers = start_producers(bus)
        rng.choice(producers).wait_for_lines("ack", rng.randrange(1, 50))
        for _ in range(ROUNDS):
            bus.kill()
            fault = f"before:fdatasync:{rng.randrange(5, 60)}:kill"
            bus.launch(env=bus.environment(fault=fault))
            bus.busd.wait()
        bus.start()
        finish(bus, producers)


def test_killed_between_append_and_response():
    """busd is killed between append and response."""
    killed_between_append_and_response(3)


def test_direct_writes_toggled():
    """Producers switch between direct writes and the broker.

    While a topic has a setting that only busd can enforce, direct producers write via the
    broker. The records they already appended remain valid and are flushed."""
    with harness.Bus(settings={}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 2)
        producers = start_producers(bus)
        producers.append(bus.worker("produce", "t", 6, 0, "metadata.max.age.ms=1"))
        pages = set()
        for _ in range(ROUNDS):
            for bound in ("1h", "9223372036854775807"):
                bus.busctl("topic", "alter", "t", "-c", f"message.timestamp.after.max.ms={bound}")
                for worker in producers[-2:]:
                    worker.wait_for_lines("ack", 20)
                pages.update(bus.generations())
        # In each round the producers wrote directly again, and their shm generation was fenced.
        assert len(pages) > ROUNDS, pages
        finish(bus, producers)


def test_resumed_from_snapshot():
    """A producer is resumed from a snapshot.

    The test writes the batch that the producer had sent after the snapshot of its host."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 1)
        command = [bus.program("busctl"), "--socket", bus.socket, "produce", "t"]
        producer = bus.spawn([*command, "-X", "direct=never"], "producer", stdin=subprocess.PIPE)
        with producer.popen.stdin as lines, kafka_wire.Client(bus.socket) as connection:
            os.write(lines.fileno(), b"before\n")
            harness.until(lambda: bus.busctl("consume", "-e", "t").stdout, "the first record")
            segment = (bus.data / f"topics/t-0/{0:020}.log").read_bytes()
            producer_id, epoch = struct.unpack_from(">qh", segment, 43)
            connection.produce("t", kafka_wire.batch([b"forgotten"], (producer_id, epoch, 1)))
            lines.write(b"resumed\n")
        assert producer.wait() == 0, producer.tail()
        values = bus.busctl("consume", "-e", "t").stdout.split()
        assert values == ["before", "forgotten", "resumed"], values
