# SPDX-License-Identifier: Apache-2.0
"""The two ways in which a test may wait: for a condition, or for a timeout to run out."""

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


def let_time_pass(seconds):
    """Pauses a test whose subject is a timeout or an interval, so that this time can run out.

    The test must still pass if the pause takes longer. To wait for anything that another thread or
    process does, use wait_until().
    """
    time.sleep(seconds)
