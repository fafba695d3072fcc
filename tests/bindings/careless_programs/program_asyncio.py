# SPDX-License-Identifier: Apache-2.0
"""The careless programs in Python with asyncio; see ../careless.py."""

import asyncio
import signal
import sys

import shmbus

config = dict(zip(sys.argv[2::2], sys.argv[3::2]))


def store(name, line):
    if line == b"fail\n":
        raise ValueError("bad input")
    producer.produce("results", line, key=name)
    print(f"done {name}", flush=True)


async def handle(message):
    name = message.value().decode()
    print(f"start {name}", flush=True)
    store(name, await stdin.readline())
    return name


def at_sigterm(action):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, action)


async def sender():
    number = 0
    async for line in stdin:
        store(str(number), line)
        number += 1


async def pipeline():
    async def pump():
        while message := await consumer.poll_async():
            await handle(message)

    # However the task ends, no exception passes through the consumer's block.
    async with shmbus.Consumer({"group.id": "inputs", **config}) as consumer:
        consumer.subscribe(["inputs"])
        task = asyncio.create_task(pump())
        at_sigterm(task.cancel)
        await asyncio.wait([task])


async def worker():
    queue = shmbus.Queue("inputs", config=config)
    at_sigterm(queue.stop)
    await queue.run_async(handle)


async def server():
    service = shmbus.Server("inputs", config)
    at_sigterm(service.stop)
    await service.run_async(handle)


async def main():
    global producer, stdin
    stdin = asyncio.StreamReader(limit=1 << 20)
    protocol = asyncio.StreamReaderProtocol(stdin)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)

    async with shmbus.Producer(config) as producer:
        await globals()[sys.argv[1]]()


asyncio.run(main())
