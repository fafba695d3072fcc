# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of docs/cluster.md, in their order, against real brokers.

Each host is a directory and a loopback address, which replace the paths and names in the commands.
This test stands in for systemctl, with the command line of the unit file, and causes the failures
that a section presumes. All other commands run in bash."""

import os
import re
import shlex
import shutil

import cluster
import harness
import pytest

GUIDE = (harness.SOURCE / "docs/cluster.md").read_text()
UNIT = (harness.SOURCE / "busd/shmbus.service.in").read_text()
RECORDS = sorted(str(n) for n in range(1, 1001))

SHELL = """set -o pipefail
shmbusctl() { "$BUSCTL" "$@"; }
ssh() { BUS_SOCKET=$HOSTS/$1 "${@:2}"; }
chown() { :; }
"""


brokers = cluster.Cluster(0)
shared = harness.Bus()  # only its directory is used, for the files that all hosts see
hosts = {}


def arguments_of(unit):
    return re.search(r"^ExecStart=\S+ (.+)$", unit, re.M)[1]


class Host:
    """A machine on which the package has just been installed, so that a single broker runs."""

    def __init__(self, name):
        self.name, self.broker = name, brokers.prepare()
        self.etc = self.broker.directory / "etc"
        self.etc.mkdir()
        lines = [f"{name} = {value}\n" for name, value in cluster.SETTINGS.items()]
        lines += [f"data.dir = {self.broker.data}\n", f"socket.path = {self.broker.socket}\n"]
        (self.etc / "busd.conf").write_text("".join(lines))
        (shared.directory / name).symlink_to(self.broker.socket)
        self.broker.command = self.command
        self.broker.start()

    def localize(self, text):
        for path, local in (
            ("/etc/shmbus", self.etc),
            ("/var/lib/shmbus", self.broker.data),
            ("/run/shmbus/bus.sock", self.broker.socket),
            ("/mnt/backup", shared.directory),
            (f"{self.name}:", f"{self.broker.address}:"),
            (" -o shmbus", ""),
        ):
            text = text.replace(path, str(local))
        return text

    def command(self):
        arguments = shlex.split(self.localize(arguments_of(UNIT)))
        return [harness.BUILD / "busd/busd", "--config", self.etc / "busd.conf", *arguments]

    def systemctl(self, action):
        assert action in ("start", "stop", "restart", "disable --now"), action
        if action != "start" and self.broker.busd.alive():
            assert self.broker.stop() == 0 or action == "disable --now", self.broker.busd.tail()
        if action in ("start", "restart"):
            self.broker.start()

    def run(self, line):
        """Runs a command of the guide. A loop that polls gets a deadline."""
        if found := re.fullmatch("systemctl (.+) shmbus", line):
            self.systemctl(found[1])
        elif found := re.fullmatch(r"until (.+); do \w+ 1; done", line):
            harness.until(lambda: self.shell(found[1]).returncode == 0, f"{self.name}: {line}")
        else:
            done = self.shell(line)
            assert done.returncode == int("# exit status 1" in line), (self.name, line, done)

    def shell(self, line):
        extra = {
            "BUSCTL": str(harness.BUILD / "tools/busctl/busctl"),
            "BUS_SOCKET": str(self.broker.socket),
            "HOSTS": str(shared.directory),
        }
        env = harness.without_leak_check(self.broker.environment(extra=extra))
        return self.broker.run("bash", "-c", SHELL + self.localize(line), env=env)

    def crash(self, loses_disk=False):
        self.broker.kill()
        if loses_disk:
            self.broker.remove_shared_memory()
            shutil.rmtree(self.broker.data)
            self.broker.data.mkdir()


def host(name):
    if name not in hosts:
        hosts[name] = Host(name)
    return hosts[name]


def members(via="host-a"):
    return {row["id"]: row for row in hosts[via].broker.status()["brokers"]}


def has_records(name):
    return sorted(hosts[name].broker.busctl("consume", "-e", "orders").stdout.split()) == RECORDS


def factor(topic):
    (count,) = {len(row["replicas"]) for row in hosts["host-a"].broker.partitions(topic)}
    return count


# ---- what a section presumes --------------------------------------------------------------------


def fail(name, loses_disk=False):
    hosts[name].crash(loses_disk)
    brokers.wait_fenced(hosts[name].broker)


def lose_quorum():
    for name in ("host-b", "host-c"):
        hosts[name].crash(loses_disk=True)

    def has_plan():
        done = hosts["host-a"].broker.busctl("cluster", "recover", check=False)
        return "add --force" in done.stderr

    harness.until(has_plan, "the survivor to miss the others")


BEFORE = {
    "A broker is down": lambda: fail("host-c"),
    "A disk is lost": lambda: fail("host-c", loses_disk=True),
    "A host is lost": lambda: fail("host-e"),
    "The quorum is lost": lose_quorum,
}
AFTER = {
    "Setting up": lambda: list(members()) == [1, 2, 3] and factor("orders") == 3,
    "Changing the replication factor": lambda: factor("events") == 3,
    "Rebalancing": lambda: members()[4]["replicas"] > 0 and members()[4]["leaders"] > 0,
    "Witnesses and hosts without replicas": lambda: members("host-e")[5]["roles"] == "voter",
    "Removing a broker": lambda: list(members()) == [1, 2, 3, 5] and factor("orders") == 3,
    "A disk is lost": lambda: has_records("host-c"),
    "A host is lost": lambda: list(members()) == [1, 2, 3],
    "The quorum is lost": lambda: list(members()) == [1, 2] and has_records("host-b"),
    "Restoring a backup": lambda: has_records("host-f"),
}


def sections():
    """Returns the commands of each section, as pairs of a host and a line."""
    parts = re.split(r"^## (.+)\n", GUIDE, flags=re.M)[1:]
    pattern = re.compile(r"^    (host-\w)# (.+)$", re.M)
    return {title: pattern.findall(text) for title, text in zip(parts[::2], parts[1::2])}


def test_is_complete():
    """The guide's prompts are valid."""
    assert {*BEFORE, *AFTER} <= set(sections())
    commands = sum(map(len, sections().values()))
    assert commands == len(re.findall(r"^    \S", GUIDE, re.M)), "a command has no prompt"


@pytest.mark.slow
def test_commands():
    """The commands of the guide work."""
    os.umask(0o022)  # busd refuses a configuration file that others may write
    with shared, brokers:
        for title, commands in sections().items():
            print(f"# {title}", flush=True)
            BEFORE.get(title, lambda: None)()
            for name, line in commands:
                host(name).run(line)
            assert AFTER.get(title, lambda: True)(), f"{title}: {members()}"
