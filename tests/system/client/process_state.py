# SPDX-License-Identifier: Apache-2.0
"""A client's working directory and number of groups do not matter, and it backs off."""

import os
import sys

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
CHANGES_DIRECTORY = """
import ctypes, os, signal, sys
libbus, bus = ctypes.CDLL(sys.argv[1]), ctypes.c_void_p()
assert libbus.bus_open(None, ctypes.byref(bus)) == 0
os.chdir("/")
log = ctypes.CFUNCTYPE(None, ctypes.c_void_p, ctypes.c_int, ctypes.c_char_p)(
    lambda context, level, text: print(text.decode(), flush=True))
libbus.bus_on_log(bus, log, None)
print("ready", flush=True)
signal.pause()
"""


def relative_socket(name):
    if harness.SANITIZED:
        pytest.skip("a sanitizer interferes")
    with harness.Bus() as bus:
        bus.start()
        (bus.directory / name).mkdir()
        client = bus.spawn(
            [sys.executable, "-c", CHANGES_DIRECTORY, harness.BUILD / ".libs/libbus.so"],
            "client",
            env=bus.environment(extra={"BUS_SOCKET": "../bus.sock"}),
            preexec=lambda: os.chdir(bus.directory / name),
        )
        client.wait_for_line("ready")
        bus.expect_restart()
        client.wait_for_line("reconnected")


def test_relative_socket():
    """A relative socket path survives chdir()."""
    relative_socket("short")


def test_relative_socket_in_long_path():
    """A relative socket path survives chdir() from a directory with a long path."""
    relative_socket("long" * 60)


def many_groups(count):
    if os.geteuid() != 0:
        pytest.skip("acting as another user requires root")
    groups = range(2000, 2000 + count)
    with harness.Bus() as bus:
        bus.start()
        busctl = bus.program("busctl")
        rights = [f"-caccess.{kind}=group:{groups[-1]}" for kind in ("read", "write")]
        bus.busctl("topic", "create", "t", *rights)

        def run(own, *arguments):
            def become_user():
                os.setgroups(own)
                os.setgid(harness.NOBODY)
                os.setuid(harness.NOBODY)

            env = harness.without_leak_check(bus.environment())
            command = [busctl, "--socket", bus.socket, *arguments]
            return bus.run(*command, stdin="job\n", env=env, preexec=become_user)

        assert run(groups[:-1], "produce", "t").returncode != 0
        assert run(groups, "produce", "t").returncode == 0
        assert run(groups, "consume", "-e", "t").stdout == "job\n"
        assert run(groups, "work", "--print", "-c", 1, "t").stdout == "job\n"
        stored = bus.busctl("--json", "config", "list", "--group", "t").stdout
        assert f";{groups[-1]}," in stored, stored


def test_100_groups():
    """The last of 100 groups gives rights."""
    many_groups(100)


def test_60000_groups():
    """The last of 60000 groups gives rights."""
    many_groups(60000)


@pytest.mark.needs("strace")
def test_backs_off():
    """A client that waits for busd backs off.

    Load on the machine can only lower the count."""
    with harness.Bus() as bus:
        env = harness.without_leak_check(bus.environment())
        command = [BUSCTL, "--socket", bus.socket, "produce", "-X", "daemon.wait.ms=300", "t"]
        done = bus.run("strace", "-e", "trace=connect", *command, env=env)
        assert 1 <= done.stderr.count("connect(") <= 8, done.stderr
