#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures a publisher and a subscriber in Python, each in its library's usual loop.

usage: pubsub.py SYSTEM ADDRESS publish|publish-async RATE SECONDS

With a RATE of 0, the publisher never pauses, and the result is the rate at which the subscriber
gets messages. Both systems drop the others. client.c describes the method and the output.
"""

import asyncio
import itertools
import json
import logging
import multiprocessing
import struct
import sys
import time

from client import NAME, VALUE, change_user, summarize

STAMP = struct.Struct("d")
QUEUE_BYTES = 64 << 20  # the size of the largest topic, to which ZeroMQ's queues are limited too


class Shmbus:
    def __init__(self, path, is_async):
        import shmbus

        self.shmbus, self.config, self.is_async = shmbus, {"socket.path": path}, is_async

    def publisher(self):
        publisher = self.shmbus.Publisher(NAME, config=self.config)
        return publisher.publish_async if self.is_async else publisher.publish

    async def subscribe(self, on_value):
        subscriber = self.shmbus.Subscriber(NAME, config=self.config)
        if self.is_async:
            async for message in subscriber:
                if on_value(message.value()):
                    return
        for message in subscriber:
            if on_value(message.value()):
                return


class ZeroMQ:
    def __init__(self, path, is_async):
        import zmq.asyncio

        self.zmq, self.url, self.is_async = zmq, f"ipc://{path}", is_async

    def socket(self, kind):
        context = self.zmq.asyncio.Context if self.is_async else self.zmq.Context
        socket = context.instance().socket(kind)
        socket.hwm = min(socket.hwm, QUEUE_BYTES // len(VALUE))
        return socket

    def publisher(self):
        socket = self.socket(self.zmq.PUB)
        socket.bind(self.url)
        return socket.send

    async def subscribe(self, on_value):
        socket = self.socket(self.zmq.SUB)
        socket.subscribe(b"")
        socket.connect(self.url)
        receive = socket.recv
        while not on_value(await receive() if self.is_async else receive()):
            pass


async def publish_forever(system, rate):
    publish, value, began = system.publisher(), bytearray(VALUE), time.monotonic()
    for count in itertools.count():
        if rate:
            time.sleep(max(0, began + count / rate - time.monotonic()))
            STAMP.pack_into(value, 0, time.monotonic())
        if system.is_async:
            await publish(value)
        else:
            publish(value)


def measure(system, rate, seconds):
    def run_publisher():
        change_user("BENCH_UID")
        asyncio.run(publish_forever(system, rate))

    times, start = [], None

    def on_value(value):
        nonlocal start
        now = time.monotonic()
        start = start or now + seconds / 4
        if now >= start:
            times.append(now - STAMP.unpack_from(value)[0] if rate else 0)
        return now >= start + seconds

    multiprocessing.Process(target=run_publisher, daemon=True).start()
    change_user("BENCH_RECEIVER_UID")
    asyncio.run(system.subscribe(on_value))

    result = summarize(times, seconds)
    return result if rate else {"rate": result["rate"]}


def main():
    systems = {"shmbus": Shmbus, "zeromq": ZeroMQ}
    if len(sys.argv) != 6 or sys.argv[1] not in systems:
        sys.exit(__doc__)
    system, address, workload, rate, seconds = sys.argv[1:]

    logging.disable(logging.WARNING)  # a subscriber that is overtaken reports each gap
    tested = systems[system](address, workload == "publish-async")
    print(json.dumps(measure(tested, int(rate), float(seconds))))


if __name__ == "__main__":
    main()
