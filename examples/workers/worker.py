#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A member of a group that shares the jobs of submit.py. Run several at once, and kill any of them.

usage: worker.py [SECONDS]

Exits after SECONDS without a job (default: 5), or on Ctrl-C.
"""

import sys

import shmbus

idle_seconds = float(sys.argv[1]) if len(sys.argv) > 1 else 5


def on_assign(consumer, partitions):
    print("assigned partitions", [each.partition for each in partitions], file=sys.stderr)


def on_revoke(consumer, partitions):
    print("revoked partitions", [each.partition for each in partitions], file=sys.stderr)


with shmbus.AdminClient() as admin:
    admin.create_topic("jobs", partitions=4, exist_ok=True)

# A job is committed only after it is done. If a worker dies in between, another one repeats it.
with shmbus.Consumer({"group.id": "workers", "enable.auto.commit": False}) as consumer:
    consumer.subscribe(["jobs"], on_assign=on_assign, on_revoke=on_revoke)
    while job := consumer.poll(idle_seconds):
        print(f"{job.key().decode()}: {int(job.value()) ** 2}", flush=True)
        try:
            consumer.commit(job)
        except shmbus.Error as error:  # typically, the partition is moving to another worker
            print(f"{job.key().decode()} may be repeated: {error}", file=sys.stderr)
