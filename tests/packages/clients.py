# SPDX-License-Identifier: Apache-2.0
"""A producer, a member of a group and a worker, which run while lifecycle.sh upgrades the packages.

Prints "running" once all three have made progress, and stops a hundred records after the end of its
input. Fails unless both readers got each record exactly once."""

import concurrent.futures
import select
import sys
import threading

import shmbus

TOPIC = "upgraded"
started = threading.Barrier(2, lambda: print("running", flush=True))


def produce():
    values, remaining = [], 100
    with shmbus.Producer() as producer:
        while remaining > 0:
            values.append(b"%09d" % len(values))
            producer.send(TOPIC, values[-1])
            remaining -= bool(select.select([sys.stdin], [], [], 0.005)[0])
    return values


def read(reader, sent, finish):
    values = []
    with reader:
        while not sent.done() or len(values) < len(sent.result()):
            if (message := reader.poll(timeout=1)) is not None:
                values.append(message.value())
                finish(message)
                if len(values) == 1:
                    started.wait()
    return values


with shmbus.AdminClient() as admin:
    admin.create_topic(TOPIC, partitions=1)
    admin.ensure_queue(TOPIC)
member = shmbus.Consumer({"group.id": "members"})
member.subscribe([TOPIC])
with concurrent.futures.ThreadPoolExecutor(3) as pool:
    produced = pool.submit(produce)
    consumed = pool.submit(read, member, produced, lambda message: None)
    worked = pool.submit(read, shmbus.Queue(TOPIC), produced, lambda job: job.accept())
assert consumed.result() == produced.result(), "the member has lost or repeated a record"
assert sorted(worked.result()) == produced.result(), "the worker has lost or repeated a job"
print(f"libbus {shmbus.library_version()}: {len(produced.result())} records, each read once")
