# SPDX-License-Identifier: Apache-2.0
"""Runs the commands and the files of docs/mqtt.md."""

import os
import pathlib
import re
import shlex
import textwrap

import forwarding
import harness
import how_to
import mqtt
import pytest

GUIDE = how_to.read("mqtt")
PASSWORD = "a long secret"
READING = '{"celsius":61.5}'

pytestmark = mqtt.NEEDS


def with_forwarding():
    """Returns the guide, with the steps of docs/forwarding.md to which it refers."""
    steps = re.search(r"(?s)## 1\..*(?=Start both links)", how_to.read("forwarding"))[0]
    return GUIDE.replace("## 3. The links", steps)


def start_units(link, broker, command):
    if command == "systemctl restart mosquitto":
        lines = (link.directory / "shmbus.conf").read_text().splitlines() + [mqtt.PATIENT]
        broker.lines = [line for line in broker.lines if not line.startswith("plugin")] + lines
        broker.start(BUS_SOCKET=str(link.edge.socket)).wait_log("storing in topic sensors in place")
        broker.wait_log("reporting the status")
    for name in re.findall(r"@(\w+)", command):
        words = re.sub(r"(?m)^\w+=", "", (link.directory / f"{name}.conf").read_text()).split()
        arguments = link.program, "--socket", link.edge.socket, "--name", name, *words
        link.edge.spawn(arguments, "forward", preexec=link.preexec)


def run_command(link, broker, host, line, command):
    """Returns the command's output."""
    program, *arguments = shlex.split(command)
    if program == "systemctl":
        return start_units(link, broker, command)
    if program == "install":
        return None
    if program == "shmbusctl":
        bus = link.center if host == "center" else link.edge
        done = bus.busctl(*arguments, stdin=f"{line or PASSWORD}\n", check=False)
    else:
        done = link.edge.run(program, *broker.options, *arguments)
    # The machine may cause warnings of its own, such as one about its disk.
    is_unrelated = arguments == ["health"] and done.stdout and "mosquitto" not in done.stdout
    assert done.returncode == 0 or is_unrelated, done
    return done.stdout


def test_wills():
    """A will is stored."""
    text = re.search(r"(?m)^    plugin_opt_store wills/.*\n(    .*\n)+", GUIDE)[0]
    with mqtt.started_bus("sensors") as bus:
        broker = mqtt.Mosquitto(bus, mqtt.PATIENT, leaks=True)
        text = text.replace("localhost:1883", f"{broker.host}:{mqtt.PORT}")
        broker.lines += textwrap.dedent(text).splitlines()
        with broker:
            status = "sensors/boiler/status"
            assert broker.publish(status, "online", retain=True) == 0
            harness.until(lambda: mqtt.values(bus, "sensors"), "the bridge")

            will = "--will-topic", status, "--will-payload", "offline"
            device = bus.spawn(["mosquitto_sub", *broker.options, "-t", status, *will], "device")
            device.until(lambda _: "online" in device.out(), "the device's connection")
            device.kill()
            harness.until(lambda: "offline" in mqtt.values(bus, "sensors"), "the will")


@pytest.mark.needs("librdkafka-dev", found=forwarding.PROGRAM.exists())
@pytest.mark.needs("openssl")
def test_gateway():
    """A reading reaches the center, and a command the device."""
    with forwarding.link(start=False, unprivileged=True) as link:
        link.edge.start()
        link.center.start()
        os.chdir(link.directory)
        # Mosquitto 2.0.11 leaks a subscription that is repeated.
        broker, text = mqtt.Mosquitto(link.edge, leaks=True), with_forwarding()
        for old, new in (
            ("PASSWORD", PASSWORD),
            ("/etc/shmbus/forward|/etc/mosquitto/conf.d", link.directory),
            ("/usr/lib/x86_64-linux-gnu/shmbus_mosquitto.so", broker.plugin),
            ("kafka.example.com:9093", link.address),
            ("(?<=user:| add )shmbus-forward", forwarding.UID),
            ("(?<=user:| add )mosquitto", mqtt.USER),
        ):
            text = re.sub(old, str(new), text)
        for path, lines in re.findall(r"(?m)^`(\S+)`:\n\n((?:    .*\n)+)", text):
            pathlib.Path(path).write_text(textwrap.dedent(lines))
            os.chmod(path, 0o644)
        commands = re.findall(r"(?m)^    (\w+)# (?:echo (\S+) \| )?(.*)", text)
        outputs = [run_command(link, broker, *command) for command in commands]
        assert "close\n" in outputs, outputs
        assert b"sensors/boiler" in (link.directory / "sensors.mcap").read_bytes()
        forwarding.expect(link.center, "site7.sensors", [READING], repeats=True)
        assert forwarding.records(link.center, "site7.sensors")[0]["key"] == "sensors/boiler"
        mqtt.wait_health(link.edge)
        broker.stop()

        # Each group that these programs use is closed to other readers.
        patterns = re.findall(
            r"-g '(\S+)\*'", "\n".join(re.findall(r"gateway#.*--exclusive", text))
        )
        groups = [row["group"] for row in link.edge.json("group", "list")]
        assert len(groups) == 4 and all(g.startswith(tuple(patterns)) for g in groups), groups
