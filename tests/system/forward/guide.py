# SPDX-License-Identifier: Apache-2.0
"""Runs the commands and files of docs/forwarding.md, and then acts as a stolen gateway."""

import re
import shlex
import textwrap

import forwarding
import harness
from forwarding import UID, create, expect, send, values

GUIDE = (harness.SOURCE / "docs/forwarding.md").read_text()
READINGS = "site7.sensors.temperature"
PASSWORD = "a long secret"

pytestmark = forwarding.NEEDS


def start_unit(link, name, *arguments):
    command = link.program, "--socket", link.edge.socket, "--name", name, *arguments
    return link.edge.spawn(command, "forward", preexec=link.preexec)


def run_sections(link, *numbers, site="site7"):
    text = "".join(GUIDE.split("\n## ")[number] for number in numbers)
    for old, new in (
        ("site7", site),
        ("PASSWORD", PASSWORD),
        ("/etc/shmbus/forward", str(link.directory)),
        ("kafka.example.com:9093", link.address),
        ("acl add shmbus-forward", f"acl add {UID}"),
    ):
        text = text.replace(old, new)
    for name, lines in re.findall(r"(?m)^`(\S+)`:\n\n((?:    .*\n)+)", text):
        (link.directory / name).write_text(textwrap.dedent(lines))
        (link.directory / name).chmod(0o644)
    for host, line, command in re.findall(r"(?m)^    (\w+)# (?:echo (\S+) \| )?(.*)", text):
        program, *arguments = shlex.split(command)
        if program == "shmbusctl":
            bus = link.center if host == "center" else link.edge
            done = bus.busctl(*arguments, stdin=f"{line or PASSWORD}\n", check=False)
            # The machine may cause warnings of its own, such as one about its disk.
            is_unrelated = arguments == ["health"] and done.stdout and "link" not in done.stdout
            assert done.returncode == 0 or is_unrelated, done
        elif program == "systemctl":
            for name in re.findall(r"@(\w+)", command):
                words = re.sub(r"(?m)^\w+=", "", (link.directory / f"{name}.conf").read_text())
                start_unit(link, name, *words.split())
        else:
            assert program == "install" and arguments[-1] == str(link.directory), command


def wait_bookmark(link, value):
    harness.until(lambda: values(link.center, READINGS)[-1] == value, "the reading")
    end = forwarding.records(link.center, READINGS)[-1]["offset"] + 1
    group = f"site7.bookmarks.shmbus-forward.up.{link.edge.json('status')[0]['cluster_id']}"

    def is_committed():
        found = link.center.json("group", "describe", group, check=False)
        return found and [row["committed"] for row in found[0]["partitions"]] == [end]

    harness.until(is_committed, "a bookmark")


def forwarders(link):
    return [process for process in link.edge.processes if process.name.startswith("forward")][-2:]


def reboot(link):
    for forwarder in forwarders(link):
        assert forwarder.stop() == 0
    link.edge.stop()
    link.edge.remove_shared_memory()
    link.edge.start()
    send(link.center, "commands.site7", ["missed"])
    run_sections(link, 3)


def test_fleet():
    """The guide's gateway reaches only its own topics."""
    with forwarding.link(start=False, unprivileged=True) as link:
        edge, center = link.edge, link.center
        edge.start()
        center.start()
        run_sections(link, 1, site="site70")
        create(center, "site70.secret")
        run_sections(link, 1, 2, 3)
        expect(center, READINGS, ["21.5"])
        expect(edge, "commands.site7", ["calibrate"])
        link.wait_remote_offset(1)
        run_sections(link, 4)

        # Another producer makes the link commit bookmarks, for which the guide's rights suffice.
        send(center, READINGS, "XX")
        send(edge, "sensors.temperature", ["22"])
        wait_bookmark(link, "22")
        send(center, READINGS, "XX")
        reboot(link)
        wait_bookmark(link, "21.5")
        harness.until(lambda: len(values(edge, "commands.site7")) == 3, "the commands")
        expect(edge, "commands.site7", ["calibrate", "missed", "calibrate"])
        for forwarder in forwarders(link):
            assert "may have" not in forwarder.err(), forwarder.tail()
        run_sections(link, 4)

        foreign = "site70.secret", "commands.site70"
        create(edge, *foreign)
        for topic in *foreign, "commands.site7":
            send(edge, topic, ["forged"])
        login = link.address, "-F", link.directory / "client.properties"
        for way, topics in ("--from", foreign), ("--to", (*foreign, "commands.site7")):
            thief = start_unit(link, f"thief{way}", way, *login, *topics)
            for topic in topics:
                thief.wait_for_line(f"{topic} waits: .*authorization failed")
                assert "forged" not in values(center, topic)
            thief.kill()

        run_sections(link, 5)
        link.wait_health("link_down", "authentication")
