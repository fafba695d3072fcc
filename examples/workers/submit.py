#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Submits jobs for worker.py: the numbers from 1 to COUNT.

usage: submit.py [COUNT]
"""

import sys

import shmbus

count = int(sys.argv[1]) if len(sys.argv) > 1 else 20

# A partition has one worker at a time, so this topic can keep four workers busy.
with shmbus.AdminClient() as admin:
    admin.create_topic("jobs", partitions=4, exist_ok=True)

with shmbus.Producer() as producer:
    for number in range(1, count + 1):
        producer.produce("jobs", str(number), key=f"job-{number}")

print(f"submitted {count} jobs")
