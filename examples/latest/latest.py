#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Keeps the latest value of each key in a compacted topic.

usage: latest.py [KEY=VALUE | KEY=]...

Sets or deletes the given keys, and then prints all keys with their values.
"""

import sys

import shmbus

TOPIC = "latest"

# Compaction removes the superseded records, so reading the whole topic stays cheap.
with shmbus.AdminClient() as admin:
    admin.create_topic(TOPIC, partitions=1, config={"cleanup.policy": "compact"}, exist_ok=True)

with shmbus.Producer() as producer:
    for argument in sys.argv[1:]:
        key, _, value = argument.partition("=")
        producer.produce(TOPIC, value or None, key)  # None is a tombstone, which deletes the key

table = {}
with shmbus.Consumer() as consumer:
    partition = shmbus.TopicPartition(TOPIC, 0, shmbus.OFFSET_BEGINNING)
    _, end = consumer.get_watermark_offsets(partition)
    consumer.assign([partition])
    # Compaction leaves gaps, so the last offset may have no record. The position still passes it.
    while consumer.position([partition])[0].offset < end:
        for message in consumer.consume(1000, timeout=0.1):
            if message.value() is None:
                table.pop(message.key(), None)
            else:
                table[message.key()] = message.value()

for key, value in sorted(table.items()):
    print(f"{key.decode()}={value.decode()}")
