#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures the latency at a fixed rate from Python. client.c describes the method and the output.

usage: client.py shmbus|zeromq|redis SOCKET RATE SECONDS
"""

import multiprocessing
import signal
import struct
import sys
import time

import redis
import shmbus
import zmq

STREAM = "latency"
VALUE = struct.Struct("d92x")  # 100 bytes, which begin with the time at which they were due
SPIN_SECONDS = 200e-6
WARM_UP_SECONDS = 1


def shmbus_sender(path):
    producer = shmbus.Producer({"socket.path": path})
    return lambda value: producer.produce(STREAM, value)


def shmbus_values(path):
    with shmbus.Consumer({"socket.path": path}) as consumer:
        consumer.assign([shmbus.TopicPartition(STREAM, 0, 0)])
        for message in consumer:
            yield message.value()


def zeromq_sender(path):
    push = zmq.Context.instance().socket(zmq.PUSH)
    push.connect(f"ipc://{path}")
    return push.send


def zeromq_values(path):
    pull = zmq.Context.instance().socket(zmq.PULL)
    pull.bind(f"ipc://{path}")
    while True:
        yield pull.recv()


def redis_sender(path):
    # Redis.xadd() would wait for the reply, which the other producers do not.
    connection = redis.UnixDomainSocketConnection(path=path)
    connection.send_command("CLIENT", "REPLY", "OFF")
    return lambda value: connection.send_command("XADD", STREAM, "*", "v", value)


def redis_values(path):
    client, last_id = redis.Redis(unix_socket_path=path), "0"
    while True:
        [(_, entries)] = client.xread({STREAM: last_id}, count=500, block=0)
        for last_id, fields in entries:
            yield fields[b"v"]


SYSTEMS = {
    "shmbus": (shmbus_sender, shmbus_values),
    "zeromq": (zeromq_sender, zeromq_values),
    "redis": (redis_sender, redis_values),
}


def produce(sender, path, rate, total):
    send = sender(path)
    start = time.monotonic()

    for index in range(total):
        due = start + index / rate
        pause = due - SPIN_SECONDS - time.monotonic()
        if pause > 0:
            time.sleep(pause)
        while time.monotonic() < due:
            pass
        send(VALUE.pack(due))

    signal.pause()  # a client library may still be sending the last records


def consume(values, rate, total):
    latencies = []
    for _, value in zip(range(total), values):
        latencies.append(time.monotonic() - VALUE.unpack(value)[0])
        if latencies[-1] > 1:
            return

    measured = sorted(latencies[WARM_UP_SECONDS * rate :])
    print(*(f"{measured[len(measured) * percent // 100] * 1e6:.1f}" for percent in (50, 99)))


def main():
    if len(sys.argv) != 5 or sys.argv[1] not in SYSTEMS:
        sys.exit(__doc__)
    sender, values = SYSTEMS[sys.argv[1]]
    path, rate, seconds = sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
    total = rate * (WARM_UP_SECONDS + seconds)

    multiprocessing.Process(target=produce, args=(sender, path, rate, total), daemon=True).start()
    consume(values(path), rate, total)


if __name__ == "__main__":
    main()
