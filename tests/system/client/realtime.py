# SPDX-License-Identifier: Apache-2.0
"""Counts what a send and a poll cost a real-time thread; see docs/c.md and realtime.c."""

import collections
import re

import harness
import pytest

WARM_UP, RECORDS = 11000, 3000  # of 100 bytes each: over 1 MiB, and then less than 512 KiB


@pytest.mark.needs("strace")
@pytest.mark.unsanitized
def test_counts():
    """Sends and polls allocate nothing, and rarely call the kernel."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-c", "storage.type=memory")
        program, log = bus.compile("tests/system/client/realtime.c"), bus.directory / "calls"
        env = bus.environment(extra={"BUS_SOCKET": str(bus.socket)})
        done = bus.run("strace", "-o", log, program, WARM_UP, RECORDS, env=env)
        assert done.returncode == 0, done.stderr
        names = re.findall(r'^(?:write\(-1, ")?(\w+)', log.read_text(), re.M)
    assert "allocation" in names[names.index("end") :]
    found = collections.Counter(names[names.index("send") : names.index("end")])
    assert found.pop("send") == found.pop("poll") == RECORDS
    # A send that meets the periodic check for deleted segments waits, and then wakes.
    allowed = collections.Counter(madvise=2, write=1, futex=4)
    assert not found - allowed, found
