# SPDX-License-Identifier: Apache-2.0
"""Lets system tests wait for a condition instead of sleeping for a fixed time."""

import time


def wait_until(predicate, seconds=30.0, what="the event", interval=0.01):
    """Calls predicate() until it is true and returns its value. Raises TimeoutError on timeout."""
    deadline = time.monotonic() + seconds
    while True:
        value = predicate()
        if value:
            return value
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {seconds} s waiting for {what}")
        time.sleep(interval)
