# SPDX-License-Identifier: Apache-2.0
"""Follows docs/remote-access.md, with each host in its own network namespace."""

import contextlib
import ctypes
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys

import harness
import how_to
import pytest
import ssh

pytestmark = ssh.NEEDS

SECTIONS = how_to.sections(how_to.read("remote-access"))
HAS_PYTHON_BINDING = os.environ.get("HAVE_PYTHON_BINDING", "yes") == "yes"
SYS_PIDFD_GETFD = 438


def environment(host):
    variables = {
        "PATH": f"{harness.BUILD}/tools/busctl:{harness.BUILD}/busd:{os.environ['PATH']}",
        "PYTHONPATH": f"{harness.BUILD}/bindings/python",
        "LD_LIBRARY_PATH": f"{harness.BUILD}/.libs",
        "BUS_SOCKET": str(host.socket),
        "BUSD_SOCKET_PATH": str(host.socket),
        "BUSD_DATA_DIR": str(host.data),
    }
    return harness.without_leak_check(host.environment(extra=variables))


def run_line(host, line, shown):
    env = environment(host)
    shell = "env", "-C", host.directory, "bash", "-o", "pipefail", "-c"

    if line.startswith("ssh "):
        # ssh goes into the background. The PID namespace ends it with the test.
        script = f"{line} && echo forwarding && exec sleep infinity"
        command = "unshare", "--pid", "--kill-child", *shell, script
        host.spawn(command, "ssh", env=env).wait_for_line("forwarding")
    elif line.startswith("busd "):
        host.busd = host.spawn([*shell, f"exec {line.removesuffix('&')}"], "busd", env=env)
        host.busd.wait_for_line(".* ready in ")
    else:
        how_to.check_output(host.run(*shell, line, env=env), shown)


def follow(laptop, title, alive_interval=5):
    robot, text = laptop.device, SECTIONS[title]
    for old, new in (
        ("$ ssh ", f"$ ssh -F {laptop.ssh_config} "),
        (" python3 ", f" {sys.executable} "),
        ("/run/shmbus/bus.sock", str(robot.socket)),
        ("ServerAliveInterval=5", f"ServerAliveInterval={alive_interval}"),
        ("~/robot-bus", str(laptop.data)),
        ("robot:9192", f"{ssh.DEVICE_ADDRESS}:9192"),
        ("laptop:9192", f"{ssh.LAPTOP_ADDRESS}:9192"),
        ('timeout.ms": 300', 'timeout.ms": 60000'),  # for a loaded machine
    ):
        text = text.replace(old, new)

    for name, content in how_to.files(text).items():
        for host in robot, laptop:
            (host.directory / name).write_text(content)

    hosts = {"robot$": (robot, laptop.device_network), "laptop$": (laptop, laptop.network)}
    for prompt, line, shown in how_to.commands(text):
        if "--join token" in line:
            shutil.copy(robot.directory / "token", laptop.directory)

        host, network = hosts[prompt]
        with network.entered():
            run_line(host, line, shown)


@pytest.mark.needs("python3-dev", found=HAS_PYTHON_BINDING)
@pytest.mark.unsanitized("third-party programs are built without a sanitizer")
def test_ssh(bus):
    """A laptop reads a sensor and sends commands through ssh."""
    bus.start()
    with ssh.Laptop(bus) as laptop:
        follow(laptop, "ssh")
        follow(laptop, "Commands arrive late after an outage")


@pytest.mark.needs("python3-dev", found=HAS_PYTHON_BINDING)
@pytest.mark.unsanitized("third-party programs are built without a sanitizer")
def test_joystick_goes_on(bus):
    """After an outage, each command is stored or was reported, and the gap causes no warning."""
    bus.start()
    bus.busctl("topic", "create", "drive", "--memory", "4m")
    script = how_to.files(SECTIONS["Commands arrive late after an outage"])["joystick.py"]

    # Commands expire during each pause before a retry, and each leaves a gap in the sequence.
    command = [sys.executable, "-c", script.replace(": 300", ': 2000, "retry.backoff.ms": 1000')]
    sent = []

    def stored():
        return [int(line) for line in bus.busctl("consume", "--exit", "drive").stdout.split()]

    def dropped():
        return [int(number) for number in re.findall(r"dropped (\d+)", joystick.err())]

    def send_until(condition, what):
        def attempt():
            sent.append(len(sent))
            os.write(joystick.popen.stdin.fileno(), b"%d\n" % sent[-1])
            return condition()

        harness.until(attempt, what)

    with ssh.Laptop(bus) as laptop:
        laptop.connect()
        joystick = laptop.spawn(command, "joystick", env=environment(laptop), stdin=subprocess.PIPE)
        send_until(stored, "the first command")
        laptop.disconnect()
        send_until(lambda: len(dropped()) > 5, "dropped commands")
        laptop.connect()
        first_new = len(sent)
        send_until(lambda: stored()[-1] >= first_new, "a new command")

        joystick.popen.stdin.close()
        assert joystick.wait() == 0, joystick.tail()
        assert stored() == sorted(set(stored()))
        assert {*stored(), *dropped()} == set(sent)
        assert "waiting: out-of-order" not in joystick.err()


def programs(network):
    """Returns the names of the processes in a network namespace."""
    names = []
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if os.path.samestat((process / "ns/net").stat(), os.fstat(network.fd)):
                names.append((process / "comm").read_text().strip())
    return names


def sends_without_delay(laptop, network):
    """Returns whether the only TCP connection in a network namespace has TCP_NODELAY."""
    with network.entered():
        listed = laptop.run("ss", "--tcp", "--processes", "state", "established").stdout
    pid, fd = map(int, re.search(r"pid=(\d+),fd=(\d+)", listed).groups())

    with open(os.pidfd_open(pid)) as process:
        copy = ctypes.CDLL(None).syscall(SYS_PIDFD_GETFD, process.fileno(), fd, 0)
    with socket.socket(fileno=copy) as connection:
        return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_ssh_command(bus):
    """The ssh command delays no small packets, ends when the robot is silent, and leaves nothing
    running there."""
    bus.start()
    with ssh.Laptop(bus, ClientAliveInterval=2) as laptop:
        follow(laptop, "ssh", alive_interval=2)
        for network in laptop.network, laptop.device_network:
            harness.until(lambda: sends_without_delay(laptop, network), "TCP_NODELAY")
        harness.until(lambda: "sleep" in programs(laptop.device_network), "the session")
        assert "ssh" in programs(laptop.network)

        laptop.leave_network()
        harness.until(lambda: "ssh" not in programs(laptop.network), "the end of ssh")
        listener = ["unshare", "sshd"]
        harness.until(
            lambda: sorted(programs(laptop.device_network)) == sorted(listener),
            "the end of the session",
        )


def test_host_without_roles(bus):
    """A laptop joins without roles, and the robot works without it."""
    with ssh.Laptop(bus) as laptop:
        follow(laptop, "A host without roles")

    bus.busctl("topic", "create", "alone")
    bus.busctl("produce", "notes", stdin="still here\n")
