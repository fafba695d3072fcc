#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Keeps a name in the presence list, until Ctrl-C or SIGTERM.

usage: member.py NAME
"""

import os
import signal
import sys
import time

import shmbus

TTL = 3  # seconds

name = sys.argv[1]
signal.signal(signal.SIGTERM, lambda *_: sys.exit())

# On disk, a flush for each renewal would wear out flash memory.
with shmbus.AdminClient() as admin:
    admin.ensure_table("presence", ttl=TTL, config={"storage.type": "memory"})

with shmbus.Table("presence") as presence:
    try:
        # Each put renews the key, so it expires only if this program is killed or hangs.
        while True:
            presence[name] = f"process {os.getpid()}"
            time.sleep(TTL / 3)
    finally:
        presence.delete(name)  # the monitors then need not wait for the expiry
