# SPDX-License-Identifier: Apache-2.0
"""Opens the door while it is warm. See docs/one-host.md."""

import signal

import shmbus

with shmbus.Consumer({"group.id": "panel"}) as readings, shmbus.Requester("door") as door:
    signal.signal(signal.SIGTERM, lambda *_: readings.stop())
    readings.subscribe(["readings"])

    for reading in readings:
        degrees = int(reading.value())
        try:
            result = door.request("open" if degrees > 22 else "closed", timeout=5).value().decode()
        except (shmbus.NoRespondersError, shmbus.TimedOutError):
            result = "the door does not respond"
        print(f"reading {reading.offset()}: {degrees} degrees, {result}")
