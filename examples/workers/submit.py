#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Submits each argument NAME=SECONDS as a job, which takes that long and writes results/NAME."""

import sys

import shmbus

with shmbus.AdminClient() as admin:
    admin.ensure_queue("jobs")  # the jobs then wait for the first worker, however long that takes
with shmbus.Producer() as producer:
    for argument in sys.argv[1:]:
        name, _, seconds = argument.partition("=")
        producer.produce("jobs", seconds, key=name)
