# SPDX-License-Identifier: Apache-2.0
"""Sends a temperature each second. See docs/one-host.md."""

import random
import time

import shmbus

with shmbus.Producer() as producer:
    while True:
        producer.send("readings", str(random.randint(18, 26)))
        time.sleep(1)
