# SPDX-License-Identifier: Apache-2.0
"""Hosts that boot systemd in containers, on a private network.

They share this machine's /usr, read-only, so nothing is downloaded. Each has its own /etc, /var and
/usr/local, and a small second disk on /mnt/ssd. Their addresses, processes and mounts exist only in
the namespaces of the test, and so end with it."""

import os
import pathlib
import shutil
import subprocess
import sys
import uuid

import harness

OUTSIDE = "10.78.0.1"  # the address of the test itself
ADDRESSES = {"host-a": "10.78.0.2", "host-b": "10.78.0.3", "host-c": "10.78.0.4"}
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def isolate():
    """Runs this program again in new namespaces, and creates the network there."""
    if os.getpid() != 1:
        options = "--mount", "--net", "--pid", "--mount-proc", "--kill-child"
        os.execvp("unshare", ["unshare", *options, sys.executable, *sys.argv])

    os.umask(0o022)
    shell(
        f"""mount -t tmpfs tmpfs /run
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
        ip link set lo up
        ip link add switch up type bridge
        ip address add {OUTSIDE}/24 dev switch"""
    )


class Host:
    """A container, which runs within a `with` statement."""

    def __init__(self, directory, name):
        self.name, self.root, self.disk = name, directory / name, directory / f"{name}-disk"
        self.nspawn = self.init = None
        own = pathlib.Path("/proc/self/cgroup").read_text().split("0::")[1].strip()
        self.cgroup = pathlib.Path(f"/sys/fs/cgroup{own}/{directory.name}-{name}")

        self.create_files()
        shell(
            f"""ip netns add {name}
            ip link add {name} up master switch type veth peer name eth0 netns {name}
            ip -n {name} address add {ADDRESSES[name]}/24 dev eth0
            ip -n {name} link set lo up
            ip -n {name} link set eth0 up"""
        )

    def create_files(self):
        self.disk.mkdir()
        shell(f"mount -t tmpfs -o size=256m,mode=755 disk '{self.disk}'")
        for path in "usr", "local", "root", "mnt/backup", "var/log/journal":
            (self.root / path).mkdir(parents=True)
        for path in "bin", "sbin", "lib", "lib64":
            (self.root / path).symlink_to(f"usr/{path}")

        for path in "/etc/os-release", "/etc/ssl/openssl.cnf":
            self.write(path, pathlib.Path(path).read_text())
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        self.write("/etc/hosts", "".join(f"{at} {name}\n" for name, at in ADDRESSES.items()))

        # The protections of a unit mount a new /proc, which shows this machine's boot id again.
        boot_id = "/proc/sys/kernel/random/boot_id"
        self.write("/etc/tmpfiles.d/boot_id.conf", f"C /run/boot_id 0444 - - - {boot_id}\n")
        drop_in = f"[Service]\nBindReadOnlyPaths=/run/boot_id:{boot_id}\n"
        for unit in "shmbus", "shmbus-forward@":
            self.write(f"/etc/systemd/system/{unit}.service.d/container.conf", drop_in)

    def path(self, path):
        """Returns where a new file of the host is for the test, and creates its directory."""
        outside = self.root / path.removeprefix("/usr").lstrip("/")
        outside.parent.mkdir(parents=True, exist_ok=True)
        return outside

    def write(self, path, text):
        self.path(path).write_text(text)

    def copy(self, source, path):
        shutil.copy(source, self.path(path))

    def __enter__(self):
        self.boot()
        return self

    def __exit__(self, kind, *_):
        if kind and self.init:
            print(self.run("journalctl -n 60 -u 'shmbus*' -u 'app-*'", check=False).stdout)
        self.shut_down()
        shell(f"umount '{self.disk}'")

    def boot(self):
        self.cgroup.mkdir()
        command = ["systemd-nspawn", "--quiet", "--boot", f"--directory={self.root}"]
        command += ["--register=no", "--keep-unit", "--link-journal=no", "--console=read-only"]
        command += ["--resolv-conf=off", "--timezone=off", "--bind-ro=/usr"]
        command += [f"--bind={self.root}/local:/usr/local", f"--bind={self.disk}:/mnt/ssd"]
        command += [f"--network-namespace-path=/run/netns/{self.name}"]
        self.nspawn = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            env={"PATH": PATH, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
            preexec_fn=lambda: (self.cgroup / "cgroup.procs").write_text("0"),
        )

        self.init = harness.until(self.find_init, f"systemd on {self.name}")
        self.run("systemctl start multi-user.target")

    def find_init(self):
        """Returns the pid of the container's systemd, once that accepts commands."""
        assert self.nspawn.poll() is None, "systemd-nspawn has failed"
        command = "pgrep", "--parent", str(self.nspawn.pid), "--exact", "systemd"
        pid = subprocess.run(command, capture_output=True, text=True).stdout.strip()
        return pid if os.path.exists(f"/proc/{pid}/root/run/systemd/private") else None

    def shut_down(self):
        self.init = None
        self.nspawn.terminate()
        self.nspawn.wait(2 * harness.TIMEOUT_S)
        shell(f"find '{self.cgroup}' -depth -type d -exec rmdir {{}} +")

    def run(self, script, stdin="", check=True):
        """Runs a script as root, in /root. Returns a CompletedProcess with text output."""
        command = ["nsenter", "--target", self.init, "--all", "bash", "-eo", "pipefail", "-c"]
        done = subprocess.run(
            [*command, f"cd /root; {script}"],
            env={"PATH": PATH},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=2 * harness.TIMEOUT_S,
        )
        assert done.returncode == 0 or not check, (self.name, script, done.stdout, done.stderr)
        return done

    def until(self, script):
        """Repeats a script until it succeeds."""
        harness.until(
            lambda: self.run(script, check=False).returncode == 0,
            f"{self.name}: {script}",
            detail=lambda: self.run(f"exec 2>&1; {script}", check=False).stdout,
        )
