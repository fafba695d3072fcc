# SPDX-License-Identifier: Apache-2.0
"""The reader of `consume -G` pauses for longer than the max.poll.interval.ms of five minutes."""

import subprocess

import harness
import pytest

LINES = "".join(f"record-{i:05}\n" for i in range(20000))


@pytest.mark.slow
def test_reader_pauses():
    """A long pause is reported, and repeats no record."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin=LINES)
        arguments = ["consume", "-e", "-G", "slow", "t"]
        command = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, *arguments]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as process:
            assert "assigned" in process.stderr.readline()
            warning = process.stderr.readline()
            assert "has not been read for 5 minutes" in warning, warning
            assert process.stdout.read() == LINES
        assert process.returncode == 0 and bus.busctl(*arguments).stdout == ""
