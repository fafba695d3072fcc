# SPDX-License-Identifier: Apache-2.0
"""The careless programs in Python; see ../careless.py. None of them closes its producer."""

import signal
import sys

import shmbus

config = dict(zip(sys.argv[2::2], sys.argv[3::2]))
producer = shmbus.Producer(config)


def store(name, line):
    if line == "fail\n":
        raise ValueError("bad input")
    producer.produce("results", line, key=name)
    print(f"done {name}", flush=True)


def handle(message):
    name = message.value().decode()
    print(f"start {name}", flush=True)
    store(name, sys.stdin.readline())
    return name


def sender():
    for number, line in enumerate(sys.stdin):
        store(str(number), line)


def pipeline():
    with shmbus.Consumer({"group.id": "inputs", **config}) as consumer:
        signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
        consumer.subscribe(["inputs"])
        while batch := consumer.consume(100):
            for message in batch:
                handle(message)


def worker():
    shmbus.Queue("inputs", config=config).run(handle)


def server():
    shmbus.Server("inputs", config).run(handle)


globals()[sys.argv[1]]()
