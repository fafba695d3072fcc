# SPDX-License-Identifier: Apache-2.0
"""The host of a broker, for tests in which days pass: its clocks, boots and power cuts. Only busd
sees these clocks."""

import os
import struct
import sys

import harness
import pytest

MINUTE, HOUR, DAY = 60, 3600, 86400
BINDING = harness.BUILD / "bindings/python"


def require():
    """Skips the case unless it can reboot a host and use Python's binding, which it returns."""
    if not harness.has_mount_namespaces():
        pytest.skip("creating a mount namespace requires root")
    if os.environ["HAVE_PYTHON_BINDING"] == "no":
        pytest.skip("the Python binding is disabled")
    if os.environ["SANITIZED"] == "yes":
        pytest.skip("a sanitizer interferes")

    sys.path.insert(0, str(BINDING))
    return __import__("shmbus")


class Host:
    def __init__(self, bus):
        self.bus = bus
        self.time = 0  # the seconds that were skipped in all
        self.uptime = 0  # and in this boot
        self.lag = None  # how far the wall clock is behind; None while it is synchronized
        self._path = bus.directory / "clocks"
        self._path.touch()
        self._boot = None

    def let_pass(self, seconds):
        self.time += seconds
        self.uptime += seconds
        wall = self.time - (self.lag or 0)
        with open(self._path, "r+b") as file:
            file.write(struct.pack("=3q", wall, self.uptime, self.lag is not None))

    def boot(self, downtime=0, stale=False):
        """Starts busd in a new boot. A stale clock continues from where the host went down."""
        self.time += downtime
        self.uptime = 0
        self.lag = (self.lag or 0) + downtime if stale else None
        self.let_pass(0)

        self._boot = harness.fake_reboot(self.bus.directory)
        self.start()

    def start(self):
        """Starts busd in the same boot."""
        shims = f"{harness.SHIM} {harness.SHIM.with_name('waitshim.so')}"
        env = self.bus.environment(extra={"LD_PRELOAD": shims, "SHMBUS_WALL": str(self._path)})
        self.bus.start(env=env, preexec=self._boot)

    def cut_power(self):
        """Kills busd and then its clients, so that it does not see them end."""
        self.bus.kill()
        for process in self.bus.processes:
            process.kill()
        self.bus.remove_shared_memory()

    def wait_for_clock(self):
        """Waits until busd has saved its age clock in this boot."""
        path, boot_id = self.bus.data / "clock", self.bus.directory / "boot_id"

        def is_saved():
            words = path.read_text().split() if path.exists() else [""] * 4
            return words[2] == boot_id.read_text().strip().replace("-", "")

        harness.until(is_saved, "the clock to be saved", detail=self.bus.busd.tail)
