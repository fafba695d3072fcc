#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Sends a greeting, and then prints every greeting in the topic."""

import shmbus

with shmbus.AdminClient() as admin:
    admin.create_topic("greetings", partitions=1, exist_ok=True)

with shmbus.Producer() as producer:
    sent = producer.send("greetings", "hello from Python")

with shmbus.Consumer() as consumer:
    consumer.assign([shmbus.TopicPartition("greetings", sent.partition, shmbus.OFFSET_BEGINNING)])
    for message in consumer:
        print(message.value().decode())
        if message.offset() == sent.offset:
            break
