# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/second-computer.md, with each host in its own network namespace."""

import os
import re
import shutil
import subprocess
import sys

import harness
import how_to
import pytest
import ssh

pytestmark = ssh.NEEDS

SECTIONS = how_to.sections(how_to.read("second-computer"))
HAS_PYTHON_BINDING = os.environ.get("HAVE_PYTHON_BINDING", "yes") == "yes"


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


def follow(laptop, title):
    robot, text = laptop.device, SECTIONS[title]
    for old, new in (
        ("$ ssh ", f"$ ssh -F {laptop.ssh_config} "),
        (" python3 ", f" {sys.executable} "),
        ("/run/shmbus/bus.sock", str(robot.socket)),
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


def test_host_without_roles(bus):
    """A laptop joins without roles, and the robot works without it."""
    with ssh.Laptop(bus) as laptop:
        follow(laptop, "A host without roles")

    bus.busctl("topic", "create", "alone")
    bus.busctl("produce", "notes", stdin="still here\n")
