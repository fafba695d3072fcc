# SPDX-License-Identifier: Apache-2.0
"""A laptop that reaches the socket of a bus with OpenSSH, from another network namespace.

    with ssh.Laptop(bus) as laptop:
        laptop.connect()
        laptop.busctl("consume", "imu")

The laptop is a harness.Bus without a busd, whose socket is the forwarded one."""

import os
import shutil

import cluster
import harness
import pytest

UNPACKED = harness.BUILD / "tests/openssh"
SSHD = shutil.which("sshd", path=f"{UNPACKED}/usr/sbin:/usr/sbin")
NEEDS = [pytest.mark.root, pytest.mark.needs("ssh", "ip"), pytest.mark.needs("sshd", found=SSHD)]

DEVICE_ADDRESS, LAPTOP_ADDRESS = "198.51.100.1", "198.51.100.2"

# sshd needs an account and a directory that only the installed package has. It gets them in a mount
# namespace, and its PID namespace ends its children with it.
ACCOUNTS = f"""root:*:0:0::/:/bin/sh
sshd:*:1:1::/:/bin/false
guest:*:{harness.NOBODY}:{harness.NOBODY}::/:/bin/sh
"""
SANDBOX = "unshare", "--mount", "--pid", "--kill-child", "sh", "-ec"
MOUNTS = 'mount --bind "$0" /etc/passwd; mount -t tmpfs run /run; mkdir -m 755 /run/sshd; exec "$@"'


class Laptop(harness.Bus):
    def __init__(self, device, **sshd_options):
        super().__init__()
        self.device, self.sshd_options = device, sshd_options
        self.network, self.device_network = cluster.Network(), cluster.Network()
        self.ssh = None

    def __repr__(self):
        return "the laptop"

    def __enter__(self):
        other_end = f"/proc/{os.getpid()}/fd/{self.device_network.fd}"
        self.network.ip(f"link add eth0 type veth peer name eth0 netns {other_end}")
        self.network.ip(f"address add {LAPTOP_ADDRESS}/24 dev eth0", "link set eth0 up")
        self.device_network.ip(f"address add {DEVICE_ADDRESS}/24 dev eth0", "link set eth0 up")

        key = self.directory / "key"
        self.run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", key).check_returncode()
        self.directory.chmod(0o755)
        key.with_suffix(".pub").chmod(0o644)

        self.ssh_config = self.directory / "ssh_config"
        self.ssh_config.write_text(
            f"HostName {DEVICE_ADDRESS}\nIdentityFile {key}\nIdentityAgent none\nBatchMode yes\n"
            "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n"
            "KexAlgorithms curve25519-sha256\n"
        )
        self._start_sshd(key)
        return self

    def __exit__(self, *_):
        super().__exit__()
        self.network.close()
        self.device_network.close()

    def _start_sshd(self, key):
        options = {"HostKey": key, "AuthorizedKeysFile": f"{key}.pub", "StrictModes": "no"}
        options.update(self.sshd_options)

        # Since OpenSSH 9.8, sshd consists of several programs.
        for part in "session", "auth":
            program = UNPACKED / f"usr/lib/openssh/sshd-{part}"
            if program.exists():
                options[f"Sshd{part.title()}Path"] = program

        accounts = self.directory / "passwd"
        accounts.write_text(ACCOUNTS)
        command = [*SANDBOX, MOUNTS, accounts, SSHD, "-De", "-f", "/dev/null"]
        command += [f"-o{name}={value}" for name, value in options.items()]
        with self.device_network.entered():
            self.sshd = self.spawn(command, "sshd")
        self.sshd.wait_for_line("Server listening on 0.0.0.0")

    def connect(self, user="root"):
        """Starts ssh, and waits until it forwards the socket."""
        forward = f"{self.socket}:{self.device.socket}"
        command = ["ssh", "-vN", "-F", self.ssh_config, "-oStreamLocalBindUnlink=yes"]
        with self.network.entered():
            self.ssh = self.spawn([*command, "-L", forward, f"{user}@robot"], "ssh")
        self.ssh.wait_for_line(".*Entering interactive session")

    def disconnect(self):
        """Kills ssh. Both busd and the clients see their connections close."""
        self.ssh.kill()

    def leave_network(self):
        """Drops all packets. ssh goes on running, and no connection closes."""
        self.device_network.ip("link set eth0 down")
