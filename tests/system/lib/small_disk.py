# SPDX-License-Identifier: Apache-2.0
"""Small file systems that a test can fill or freeze."""

import contextlib
import fcntl
import os
import pathlib
import shutil
import struct
import subprocess
import tempfile

import harness
import pytest

DISK_BYTES = 16 << 20
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
# The smallest size of each kind of file system, and the options of its mkfs.
FORMATS = {"ext4": (0, "-F", "-m", "0"), "xfs": (300 << 20, "-f"), "btrfs": (200 << 20, "-f")}


class Disk:
    """A small file system, mounted for the test."""

    def __init__(self, directory, kind, size=DISK_BYTES, mkfs_options=()):
        self.path = directory / kind
        self.path.mkdir()
        if kind == "tmpfs":
            self._run("mount", "-t", "tmpfs", "-o", f"size={size}", "shmbus-test", self.path)
        else:
            image = directory / "image"
            min_size, *options = FORMATS[kind]
            with open(image, "wb") as file:
                file.truncate(max(size, min_size))
            self._run(f"mkfs.{kind}", "-q", *options, *mkfs_options, image)
            self._run("mount", "-o", "loop", image, self.path)
        self.ballast = self.path / "ballast"

    def _run(self, *command):
        subprocess.run([str(word) for word in command], check=True, capture_output=True)

    def fill(self):
        """Allocates every free block."""
        fd = os.open(self.ballast, os.O_WRONLY | os.O_CREAT)
        size, step = os.fstat(fd).st_size, 1 << 20
        while step >= 4096:
            try:
                os.posix_fallocate(fd, size, step)
                size += step
            except OSError:
                step //= 2
        os.close(fd)

    def empty(self):
        self.ballast.unlink()

    @contextlib.contextmanager
    def frozen(self):
        """Makes all writes block. Not even SIGKILL ends a process that waits for such a write, so
        a process of its own thaws the file system, also if the test is killed."""
        script = 'fsfreeze --freeze "$0" && echo frozen && { read -r _; fsfreeze --unfreeze "$0"; }'
        with subprocess.Popen(
            ["sh", "-c", script, self.path],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as thawer:
            assert thawer.stdout and thawer.stdout.readline(), "fsfreeze has failed"
            yield

    def cut_power(self):
        """Discards what an ext4 has not flushed. No process may be using it."""
        fd = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(fd)

        self._run("umount", self.path)
        self._run("mount", "-o", "loop", self.path.with_name("image"), self.path)

    def close(self):
        subprocess.run(["umount", "-l", str(self.path)], check=False, capture_output=True)


def skip_reason(kind):
    """Returns the reason why this kind of file system cannot be mounted, or None."""
    if os.geteuid() != 0:
        return "mounting requires root"
    can_format = shutil.which(f"mkfs.{kind}") and os.path.exists("/dev/loop-control")
    if kind in FORMATS and not can_format:
        return f"no mkfs.{kind} or no loop devices"

    probe = pathlib.Path(tempfile.mkdtemp(prefix="shmbus-mount-probe-"))
    result = subprocess.run(
        ["mount", "-t", "tmpfs", "shmbus-test", str(probe)], check=False, capture_output=True
    )
    subprocess.run(["umount", str(probe)], check=False, capture_output=True)
    probe.rmdir()
    return None if result.returncode == 0 else "mounting is not permitted here"


def allocated(directory):
    """Returns the space that the files under a directory occupy."""
    total = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


@contextlib.contextmanager
def bus_on_disk(kind, size, settings=None):
    with harness.Bus(settings=settings or {}) as bus:
        disk = Disk(bus.directory, kind, size)
        try:
            bus.data = disk.path / "data"
            bus.start()
            yield bus, disk
        finally:
            bus.busd.kill()
            bus.remove_shared_memory()
            disk.close()


def needs(kind):
    """Returns the marker of a case that mounts a file system of this kind."""
    reason = skip_reason(kind)
    return pytest.mark.skipif(bool(reason), reason=reason or "")
