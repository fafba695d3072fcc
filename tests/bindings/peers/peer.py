# SPDX-License-Identifier: Apache-2.0
"""The Python program of tests/bindings/exchange.py."""

import os
import sys

import shmbus

TOPIC = "exchange"


def write_records():
    data = bytes(i % 256 for i in range(70_000))
    headers = [("a", b"1"), ("a", b"2"), ("empty", b""), ("null", None)]
    time = 1_700_000_000_000
    with shmbus.Producer() as producer:
        print(producer.send(TOPIC, data[:256], b"k\0y", timestamp=time, headers=headers).offset)
        print(producer.send(TOPIC, b"", timestamp=0).offset)
        print(producer.send(TOPIC, None, b"", timestamp=1).offset)
        loan = producer.loan(TOPIC, len(data), b"loan", timestamp=time + 3, headers=headers[:1])
        loan.value[:] = data
        print(loan.commit().offset)


def read_records(count):
    with shmbus.Consumer() as consumer:
        consumer.assign([shmbus.TopicPartition(TOPIC, 0, shmbus.OFFSET_BEGINNING)])
        for _ in range(count):
            record = consumer.poll(60)
            parts = [record.key(), record.value()]
            for name, value in record.headers() or []:
                parts += [name.encode(), value]
            shown = ("-" if part is None else "x" + part.hex() for part in parts)
            print(record.offset(), record.timestamp()[1], *shown)


def stream_and_crash():
    producer = shmbus.Producer()
    for _ in range(20000):
        producer.produce("crash", bytes(100))
    os.abort()


if len(sys.argv) > 2:
    read_records(int(sys.argv[2]))
elif sys.argv[1] == "crash":
    stream_and_crash()
else:
    write_records()
