#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Squares the jobs of submit.py, until Ctrl-C. Run any number of workers, and kill any of them."""

import shmbus

with shmbus.Queue("jobs") as queue:
    for job in queue:
        with job:  # accepts the job; if this worker dies first, another one gets it
            if job.value().isdigit():
                print(f"{job.key().decode()}: {int(job.value()) ** 2}", flush=True)
            else:
                job.reject()
