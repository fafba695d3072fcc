# SPDX-License-Identifier: Apache-2.0
"""Simulated power loss for tests in which only busd writes to the data directory."""

import shutil
import signal

import powerloss


class Disk:
    """The directory that is subject to power loss."""

    def __init__(self, bus):
        self.bus = bus
        self.live, self.shadow = bus.directory / "disk", bus.directory / "shadow"
        self.live.mkdir()
        bus.data = self.live / "data"

    def start(self, fault=None, when=None, preexec=None):
        shutil.rmtree(self.shadow, ignore_errors=True)
        powerloss.begin(str(self.live), str(self.shadow))
        env = self.bus.environment(shadow=self.shadow, fault=fault, when=when)
        self.bus.start(env=env, preexec=preexec)

    def lose_power(self, seed):
        """Stops busd, computes what the disk retains, then kills busd and drops shared memory."""
        bus, after = self.bus, self.bus.directory / "after"
        if bus.busd.alive():
            bus.busd.signal(signal.SIGSTOP)
            bus.busd.wait_stopped()
        lost = powerloss.cut(str(self.live), str(self.shadow), str(after), seed)

        bus.kill()
        bus.remove_shared_memory()
        shutil.rmtree(self.live)
        after.rename(self.live)
        return lost
