# SPDX-License-Identifier: Apache-2.0
"""Compares the binding with confluent-kafka on one topic. Run it by hand, after an optimized build.

Reports records per second of elapsed time, and per second of the CPU time of this process and
busd, which is what counts on a busy machine."""

import os
import time

from support import harness, shmbus

import confluent_kafka

COUNT, BATCH, VALUE = 1_000_000, 1000, bytes(100)
LARGE_COUNT, LARGE_BYTES = 50, 4 << 20


def cpu_seconds(bus):
    with open(f"/proc/{bus.busd.pid}/stat") as stat:
        ticks = stat.read().rsplit(")", 1)[1].split()[11:13]
    return time.process_time() + sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def measure(bus, name, count, function, *arguments):
    start, start_cpu = time.monotonic(), cpu_seconds(bus)
    function(*arguments)
    elapsed, cpu = time.monotonic() - start, cpu_seconds(bus) - start_cpu
    print(f"{name:40} {count / elapsed:12,.0f}/s {count / cpu:12,.0f}/CPU s", flush=True)


def produce(producer):
    for _ in range(COUNT):
        producer.produce("small", VALUE)
    producer.flush()


def produce_many(producer):
    for _ in range(COUNT // BATCH):
        producer.produce_many("small", [VALUE] * BATCH)
    producer.flush()


def consume(consumer, topic, count, batch):
    while count > 0:
        for message in consumer.consume(min(batch, count), 10):
            message.value()
            count -= 1


def iterate(consumer):
    for message in consumer:
        message.value()
        if message.offset() == COUNT - 1:
            break


def send_large(producer, value, by_loan):
    for _ in range(LARGE_COUNT):
        if by_loan:
            with producer.loan("large", LARGE_BYTES) as loan:
                loan.value[:] = value
        else:
            producer.send("large", bytearray(value))  # the copy stands for computing the value


def reader(config, topic, **options):
    consumer = shmbus.Consumer(config, **options)
    consumer.assign([shmbus.TopicPartition(topic, 0, 0)])
    return consumer


def main(bus):
    config = {"socket.path": bus.socket}
    with shmbus.AdminClient(config) as admin:
        admin.create_topic("small", 1)
        admin.create_topic("large", 1, config={"max.message.bytes": 2 * LARGE_BYTES})
    producer = shmbus.Producer({**config, "acks": 1, "linger.ms": 5})
    measure(bus, "shmbus produce_many()", COUNT, produce_many, producer)
    measure(bus, "shmbus produce()", COUNT, produce, producer)
    measure(bus, "shmbus consume()", COUNT, consume, reader(config, "small"), "small", COUNT, BATCH)
    measure(bus, "shmbus iteration", COUNT, iterate, reader(config, "small"))

    kafka = {"bootstrap.servers": "%s:%d" % bus.kafka()[0]}
    queue = {"acks": 1, "linger.ms": 5, "queue.buffering.max.messages": COUNT}
    other = confluent_kafka.Producer({**kafka, **queue})
    measure(bus, "confluent-kafka produce()", COUNT, produce, other)
    other = confluent_kafka.Consumer({**kafka, "group.id": "g", "queued.min.messages": 2 * COUNT})
    other.assign([confluent_kafka.TopicPartition("small", 0, 0)])
    measure(bus, "confluent-kafka consume()", COUNT, consume, other, "small", COUNT, BATCH)
    other.close()

    # A consumer verifies the CRCs of records that were in the log before it arrived.
    readers = [reader(config, "large", zero_copy=zero_copy) for zero_copy in (True, False)]
    value = os.urandom(LARGE_BYTES)
    measure(bus, "4 MiB by loan", LARGE_COUNT, send_large, producer, value, True)
    measure(bus, "4 MiB by send()", LARGE_COUNT, send_large, producer, value, False)
    for name, consumer in zip(("4 MiB as memoryview", "4 MiB as bytes"), readers):
        measure(bus, name, LARGE_COUNT, consume, consumer, "large", LARGE_COUNT, 1)


with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as daemon:
    daemon.start()
    main(daemon)
