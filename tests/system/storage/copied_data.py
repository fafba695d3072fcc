# SPDX-License-Identifier: Apache-2.0
"""An operator moves the data directory by copying it, while a direct producer goes on in the old
files. fault/shared_memory.py tests that a copy is independent of an original that runs."""

import os
import shutil

import harness
import history
import pytest

pytestmark = pytest.mark.direct


def start_writer(bus, *settings):
    bus.start()
    bus.busctl("topic", "create", "t", "-p", 1)
    writer = bus.worker("produce", "t", 1, 0, "worker.pause_us=10000", *settings)
    writer.wait_for_lines("ack", 5)
    return writer


def copy_data(bus):
    """Makes the bus use a copy of its data directory, and returns the original."""
    original, bus.data = bus.data, bus.directory / "copy"
    shutil.copytree(original, bus.data)
    return original


def expect_rejected(bus, original):
    done = bus.run(*bus.command())
    words = f"copy of {original} lacks", "t-0", f"{bus.data}/accept-loss"
    harness.expect_failure(done, os.EX_CONFIG, *words)


def expect_nothing_lost(bus, writer):
    bus.start()
    writer.wait_for_lines("ack", 5)
    assert writer.stop() == 0, writer.tail()
    violations = history.check([writer], bus.read_all("t"))
    assert not violations, violations[:10]


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_outdated_copy(bus, how):
    """After a {how}, busd rejects a copy that lacks records, and a second copy has them all."""
    writer = start_writer(bus)
    getattr(bus, how)()
    original = copy_data(bus)
    writer.wait_for_lines("ack", 3)
    expect_rejected(bus, original)
    expect_rejected(bus, original)

    shutil.copytree(original, bus.data, dirs_exist_ok=True)
    expect_nothing_lost(bus, writer)


def test_return_to_original(bus):
    """The original still starts after its copy was rejected, and its producer continues."""
    writer = start_writer(bus)
    bus.stop()
    original = copy_data(bus)
    writer.wait_for_lines("ack", 3)
    expect_rejected(bus, original)

    bus.data = original
    expect_nothing_lost(bus, writer)


def test_accept_loss(bus):
    """The file that the error names lets an outdated copy start, and is then deleted."""
    writer = start_writer(bus)
    bus.stop()
    original = copy_data(bus)
    writer.wait_for_lines("ack", 3)
    expect_rejected(bus, original)
    writer.kill()

    (bus.data / "accept-loss").touch()
    bus.start()
    assert not (bus.data / "accept-loss").exists()
    assert 5 <= bus.partitions("t")[0]["end_offset"] < writer.count("ack")
    bus.expect_restart()


def test_complete_copy(bus):
    """A copy that lacks nothing starts at once, although the original has control pages."""
    writer = start_writer(bus)
    bus.kill()
    writer.kill()
    assert bus.generations()

    copy_data(bus)
    bus.start()
    assert bus.partitions("t")[0]["end_offset"] >= writer.count("ack")
