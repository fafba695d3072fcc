#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Submits each of its arguments as a job for worker.py."""

import sys

import shmbus

with shmbus.AdminClient() as admin:
    admin.create_topic("jobs", exist_ok=True)
with shmbus.Producer() as producer:
    for number in sys.argv[1:]:
        producer.produce("jobs", number, key=f"job-{number}")
