# SPDX-License-Identifier: Apache-2.0
"""A producer in another PID namespace writes via the broker, but still reads directly.

The append lock identifies its owner only by thread id, and thread ids are not unique across
namespaces."""

import pathlib
import subprocess

import harness
import history
import pytest

IN_NEW_NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child"]


def skip_reason():
    """Returns the reason why a PID namespace cannot be created, or None."""
    try:
        probe = subprocess.run(
            IN_NEW_NAMESPACE + ["true"], check=False, capture_output=True, text=True
        )
    except FileNotFoundError:
        return "unshare is not installed"
    return None if probe.returncode == 0 else probe.stderr.strip()


def maps_for_writing(pid):
    """Returns true if the process has a writable mapping of a segment."""
    maps = pathlib.Path(f"/proc/{pid}/maps").read_text()
    return any(" rw-s " in line and line.endswith(".log") for line in maps.splitlines())


def child_of(process):
    """Returns the pid, in this namespace, of the process that unshare started."""
    path = pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/children")
    return int(harness.until(path.read_text, "the child").split()[0])


def test_writer_in_other_namespace():
    """A writer in another PID namespace."""
    if reason := skip_reason():
        pytest.skip(reason)

    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        local = bus.worker("produce", "t", 1, 0, "worker.pause_us=500")
        command = [harness.BUILD / "tests/system/lib/worker", "produce", bus.socket, "t", 2, 0]
        isolated = bus.spawn(
            IN_NEW_NAMESPACE + [*command, "worker.pause_us=500"], "produce", env=bus.environment()
        )
        local.wait_for_lines("ack", 20)
        isolated.wait_for_lines("ack", 20)
        assert maps_for_writing(local.pid), "the test cannot detect writable mappings"
        pid = child_of(isolated)
        assert not maps_for_writing(pid)
        assert local.stop() == 0, local.tail()
        harness.os.kill(pid, harness.signal.SIGTERM)
        assert isolated.wait() == 0, isolated.tail()
        command = [harness.BUILD / "tests/system/lib/worker", "consume", bus.socket, "t", 3, 20]
        reader = bus.spawn(IN_NEW_NAMESPACE + command, "consume", env=bus.environment())
        assert reader.wait() == 0 and reader.count("read") == 20, reader.tail()
        history.expect_valid([local, isolated], bus.read_all("t"), min_acked=40)
        assert bus.stop() == 0, bus.busd.tail()
