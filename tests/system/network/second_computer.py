# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/second-computer.md, with each host in its own network namespace."""

import os
import shutil
import sys

import harness
import how_to
import pytest
import ssh

pytestmark = ssh.NEEDS

SECTIONS = how_to.sections(how_to.read("second-computer"))
HAS_PYTHON_BINDING = os.environ.get("HAVE_PYTHON_BINDING", "yes") == "yes"


def run_line(host, line, shown):
    variables = {
        "PATH": f"{harness.BUILD}/tools/busctl:{harness.BUILD}/busd:{os.environ['PATH']}",
        "PYTHONPATH": f"{harness.BUILD}/bindings/python",
        "LD_LIBRARY_PATH": f"{harness.BUILD}/.libs",
        "BUS_SOCKET": str(host.socket),
        "BUSD_SOCKET_PATH": str(host.socket),
        "BUSD_DATA_DIR": str(host.data),
    }
    env = harness.without_leak_check(host.environment(extra=variables))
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
        ("$ python3 ", f"$ {sys.executable} "),
        ("/run/shmbus/bus.sock", str(robot.socket)),
        ("~/robot-bus", str(laptop.data)),
        ("robot:9192", f"{ssh.DEVICE_ADDRESS}:9192"),
        ("laptop:9192", f"{ssh.LAPTOP_ADDRESS}:9192"),
        ("delivery.timeout.ms=300", "delivery.timeout.ms=60000"),  # for a loaded machine
    ):
        text = text.replace(old, new)

    for name, content in how_to.files(text).items():
        (robot.directory / name).write_text(content)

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


def test_host_without_roles(bus):
    """A laptop joins without roles, and the robot works without it."""
    with ssh.Laptop(bus) as laptop:
        follow(laptop, "A host without roles")

    bus.busctl("topic", "create", "alone")
    bus.busctl("produce", "notes", stdin="still here\n")
