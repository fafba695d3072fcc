#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints the programs of member.py that are running, and then those that come and go."""

import shmbus

TTL = 3  # seconds, as in member.py

with shmbus.AdminClient() as admin:
    admin.ensure_table("presence", ttl=TTL, config={"storage.type": "memory"})

present = set()
with shmbus.Table("presence") as presence:
    for name, value in presence.watch():
        if value is None and name in present:  # deleted or expired
            present.remove(name)
            print(f"{name} has left", flush=True)
        elif value is not None and name not in present:  # each renewal is a change too
            present.add(name)
            print(f"{name} is here, as {value.decode()}", flush=True)
