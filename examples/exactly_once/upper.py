#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Copies `words` to `words.upper` in capitals, until Ctrl-C. Each word arrives exactly once, even
if the program is killed. The argument names the instance; instances share the partitions."""

import sys

import shmbus

with shmbus.AdminClient() as admin:
    admin.create_topic("words", exist_ok=True)
    admin.create_topic("words.upper", exist_ok=True)

reading = {"group.id": "upper", "enable.auto.commit": False}
writing = {"transactional.id": f"upper-{sys.argv[1]}"}
with shmbus.Consumer(reading) as consumer, shmbus.Producer(writing) as producer:
    consumer.subscribe(["words"])
    while batch := consumer.consume(100):
        try:
            with producer.transaction(consumer):  # commits the output and the offsets together
                for message in batch:
                    producer.produce("words.upper", message.value().upper())
        except shmbus.Error as error:
            if error.code != shmbus.ErrorCode.TRANSACTION_ABORTABLE:
                raise
            print(error, file=sys.stderr)  # the group reads the batch again
