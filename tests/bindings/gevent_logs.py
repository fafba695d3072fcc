# SPDX-License-Identifier: Apache-2.0
"""The warnings of libbus in a program that gevent has patched."""

import importlib.util
import sys

import harness
import pytest
import toolchain

pytestmark = [
    toolchain.NEEDS_PYTHON,
    pytest.mark.needs("python3-gevent", found=importlib.util.find_spec("gevent") is not None),
]

# Each member misses its poll, and libbus warns of that while the program makes no call.
PROGRAM = """
from gevent import monkey
monkey.patch_all()
import logging.handlers, os, shmbus
from waiting import wait_until

handler = logging.handlers.BufferingHandler(1000)
logging.getLogger().addHandler(handler)
settings = {"max.poll.interval.ms": 1000, "enable.auto.commit": False}
for group in "first", "second", "third":
    with shmbus.Consumer({"group.id": group, **settings}) as consumer:
        consumer.subscribe(["t"])
        consumer.poll()
        warning = f"group {group}: leaving"
        wait_until(lambda: any(r.getMessage().startswith(warning) for r in handler.buffer), 60)
    print(len(os.listdir("/proc/self/fd")))
"""


def test_late_warnings_leak_nothing(bus):
    """A warning that arrives between two calls is logged, and leaves no descriptor open."""
    bus.start()
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="x\n")

    path = f"{harness.BUILD}/bindings/python:{harness.SOURCE}/tests/lib"
    env = bus.environment(extra={"PYTHONPATH": path, "BUS_SOCKET": str(bus.socket)})
    done = bus.run(sys.executable, "-c", PROGRAM, env=env)
    assert done.returncode == 0, done.stderr
    first, *later = done.stdout.split()
    assert later == [first, first], done
