# SPDX-License-Identifier: Apache-2.0
"""Runs the demo of `./quickstart cluster` as an unprivileged user."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import urllib.request

import harness
import pytest

TIMEOUT_S = 600


class Demo:
    """The demo, with a busd wrapper that notes each start and then runs `hook`, a shell command."""

    def __init__(self, bus, name, hook="", options=()):
        self.seen = bus.directory / name
        self.seen.mkdir()
        self.seen.chmod(0o777)
        path = self.seen / "stanzas"
        path.write_text("".join(f"Package: p{i}\nText: {'x' * 9000}\n\n" for i in range(100)))
        busd = self.seen / "busd"
        busd.write_text(
            f"""#!/bin/sh
echo "$$ $*" >>{self.seen}/calls
{hook}
exec {bus.program("busd")} "$@"
"""
        )
        busd.chmod(0o755)
        command = [bus.program("demo"), "--cluster", *options, busd, path]
        self.process = bus.spawn(command, "demo", env=bus.environment(), preexec=harness.drop_root)

    def calls(self):
        """Returns the pid and the arguments of each busd so far."""
        return [line.split() for line in (self.seen / "calls").read_text().splitlines()]

    def directories(self):
        return [pathlib.Path(call[2]).parent for call in self.calls()[:3]]

    def files(self):
        """Waits until the clients run. Returns the directories that the demo must remove."""
        self.process.wait_for_line("leader killed", TIMEOUT_S)
        shared = [path for d in self.directories() for path in harness.Bus(d).shm_directories()]
        assert len(shared) == 3, shared
        return self.directories() + shared

    def assert_gone(self, files):
        left = files + [pathlib.Path("/proc", call[0]) for call in self.calls()]
        assert not [path for path in left if path.exists()], left


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as one_bus:
        yield one_bus


def test_succeeds(bus):
    """The demo kills a leader and the controller, and cleans up."""
    demo = Demo(bus, "succeeds")
    files = demo.files()
    assert demo.process.wait(TIMEOUT_S) == 0 and not demo.process.err(), demo.process.tail()
    text = demo.process.out()
    assert text.endswith("Success: the output matches the input.\n"), text
    assert len(re.findall(r"longest pause +\d+ ms", text)) == 2 and "100 stanzas" in text, text
    calls = [call[1:] for call in demo.calls()]
    assert ["--join" in call for call in calls[:3]] == [False, True, True], calls
    kills = re.findall(r"broker (\d), consumer on broker (\d)\n +(\w+) killed.* broker (\d)", text)
    assert [kill[2] for kill in kills] == ["leader", "controller"], text
    for (producer, consumer, _, victim), restart in zip(kills, calls[3:], strict=True):
        assert {producer, consumer, victim} == set("123"), text
        assert restart == calls[int(victim) - 1], calls
    demo.assert_gone(files)


def test_interrupted(bus):
    """The demo cleans up after Ctrl-C."""
    demo = Demo(bus, "interrupted")
    files = demo.files()
    demo.process.signal(signal.SIGINT)
    assert demo.process.wait(TIMEOUT_S) == 128 + signal.SIGINT, demo.process.tail()
    demo.assert_gone(files)


def test_kept(bus):
    """--keep leaves the cluster running, with traffic and consoles."""
    demo = Demo(bus, "kept", options=["--keep"])
    files = demo.files()
    demo.process.wait_for_line("Ctrl-C stops the cluster", TIMEOUT_S)
    urls = re.findall(r"http://\S+", demo.process.out())
    assert len(urls) == 3 and "Success" in demo.process.out(), demo.process.tail()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def reading_groups():
        try:
            views = [json.load(opener.open(f"{url}api/groups")) for url in urls]
        except urllib.error.HTTPError:  # while a coordinator loads its groups
            return set()
        groups = [group for view in views for group in view["groups"]]
        return {g["name"] for g in groups if any(row["offset"] > 0 for row in g["offsets"])}

    harness.until(lambda: reading_groups() >= {"billing", "alerts"}, "traffic", TIMEOUT_S)
    with harness.as_user(harness.NOBODY) if os.geteuid() == 0 else contextlib.nullcontext():
        assert any(json.load(opener.open(f"{url}api/clients"))["clients"] for url in urls)
    demo.process.signal(signal.SIGINT)
    assert demo.process.wait(TIMEOUT_S) == 128 + signal.SIGINT, demo.process.tail()
    demo.assert_gone(files)


def test_foreign_record(bus):
    """The demo fails if a record is wrong.

    Before the killed broker restarts, the wrapper adds a record through another broker."""
    calls = bus.directory / "foreign/calls"
    other = f'$(grep -vF "$4" {calls} | head -n 1 | cut -d " " -f 5)'
    produce = f"echo x | {bus.program('busctl')} --socket {other} produce packages"
    demo = Demo(bus, "foreign", f'[ ! -d "$2" ] || {produce}')
    try:
        assert demo.process.wait(TIMEOUT_S) == 1, demo.process.tail()
        assert "differs from what was sent" in demo.process.err(), demo.process.tail()
        assert all(f"are in {d}\n" in demo.process.out() for d in demo.directories())
    finally:
        for directory in demo.directories():
            harness.Bus(directory).remove_shared_memory()
            shutil.rmtree(directory, ignore_errors=True)


def test_missing_busd(bus):
    """The demo fails if it cannot run busd."""
    path = bus.directory / "stanzas"
    path.write_text("Package: p\n\n")
    done = bus.run(bus.program("demo"), "--cluster", "/nonexistent/busd", path)

    logs = ""
    for directory in re.findall(r"the busd log are in (/var/tmp/shmbus-demo-\w+)", done.stdout):
        logs += "".join(log.read_text() for log in pathlib.Path(directory).glob("*.log"))
        shutil.rmtree(directory)
    assert done.returncode == 1 and "The demo FAILED" in done.stdout, done
    assert "/nonexistent/busd: No such file" in logs, (logs, done)
