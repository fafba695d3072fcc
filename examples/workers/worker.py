#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the jobs of submit.py, until SIGTERM. Run any number of workers, and kill any of them."""

import pathlib
import time

import shmbus


def run_job(job):
    name, seconds = job.key() or b"", job.value() or b""
    if not name.isalnum() or not seconds.isdigit():
        job.reject("expected NAME=SECONDS")  # no retry would help, so it becomes a dead letter
        return

    print(f"running {name.decode()}\n", end="", flush=True)  # one write, since threads share stdout
    time.sleep(int(seconds))

    # If this raises, the job runs again, after a delay that grows with each failure.
    pathlib.Path("results", name.decode()).touch()


shmbus.Queue("jobs").run(run_job, concurrency=4)
