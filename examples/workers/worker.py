#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the jobs of submit.py, until Ctrl-C. Run any number of workers, and kill any of them."""

import pathlib
import sys
import time

import shmbus

with shmbus.Queue("jobs") as queue:
    for job in queue:
        with job:  # accepts the job, unless it is retried or rejected
            name, seconds = job.key() or b"", job.value() or b""
            if not name.isalnum() or not seconds.isdigit():
                job.reject()  # no retry would help, so it becomes a dead letter
                continue
            print("running", name.decode(), flush=True)
            time.sleep(int(seconds))
            try:
                pathlib.Path("results", name.decode()).touch()
            except OSError as error:
                print(f"cannot write the result: {error}", file=sys.stderr)
                job.retry()  # after a delay that grows with each failure
