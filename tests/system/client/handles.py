# SPDX-License-Identifier: Apache-2.0
"""The rules that all handles share: settings, wake-ups, and the order and the result of closing.
The program is handles.c."""

import re
import select
import signal
import subprocess

import harness

PROGRAM = harness.BUILD / "tests/system/client/handles"
BUSCTL = harness.BUILD / "tools/busctl/busctl"


def environment(bus):
    return {**bus.environment(), "BUS_SOCKET": str(bus.socket), "MALLOC_PERTURB_": "165"}


def run(scenario, warning=None):
    """Runs a scenario, which may print only lines that match `warning`."""
    with harness.Bus() as bus:
        bus.start()
        done = bus.run(PROGRAM, scenario, "t", env=environment(bus), seconds=5 * harness.TIMEOUT_S)
        assert done.returncode == 0, done
        lines = done.stderr.splitlines()
        assert all(warning and re.search(warning, line) for line in lines), done


def test_closing_order():
    """Handles may be closed in any order."""
    run("orders")


def test_inherited_settings():
    """Handles inherit settings, and reject those of the connection."""
    run("settings")


def test_inherited_group():
    """Only a member commits automatically for an inherited group."""
    run("inherited_group")


def test_snapshots():
    """Snapshots count their clients and transactions."""
    run("snapshots")


def test_wakeup_ends_poll():
    """A wake-up ends the next poll of a busy consumer."""
    # One worker takes its jobs from the memory topic of a service, without being its server.
    run("wakeups", warning="closes without an answer|do not survive a reboot")


def test_wakeup_ends_request():
    """A wake-up ends a request."""
    run("interruption")


def test_requester_descriptor():
    """A requester's descriptor reports replies and timeouts."""
    run("descriptor")


def failed_commits(kills):
    with harness.Bus() as bus:
        bus.start()
        command = [PROGRAM, "failed_commits", "t"]
        client = bus.spawn(command, "client", env=environment(bus), stdin=subprocess.PIPE)
        client.wait_for_line("^ready")
        with bus.paused():
            if kills:
                bus.busd.signal(signal.SIGKILL)
            client.popen.stdin.close()
            assert client.wait() == 0, client.tail()


def test_timeouts_while_busd_hangs():
    """Commits, unsubscribing and closing time out while busd hangs."""
    failed_commits(False)


def test_timeouts_while_busd_is_down():
    """Commits, unsubscribing and closing time out while busd is down."""
    failed_commits(True)


def busctl_fails(*arguments):
    """busctl waits until its record is read from the pipe, which happens after busd has stopped."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="record\n")
        command = [BUSCTL, *arguments, "-c", "1", "-X", "default.api.timeout.ms=200", "t"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen(command, env=environment(bus), **pipes) as tool:
            assert select.select([tool.stdout], [], [], harness.TIMEOUT_S)[0]
            with bus.paused():
                out, errors = tool.communicate(timeout=harness.TIMEOUT_S)
        assert out == "record\n" and tool.returncode > 0 and "in time" in errors, errors


def test_failed_last_commit():
    """busctl consume reports a failed last commit."""
    busctl_fails("consume", "-G", "g")


def test_failed_last_acknowledgement():
    """busctl work reports a failed last acknowledgement."""
    busctl_fails("work", "--print")


def test_busctl_sets_connection():
    """busctl -X takes the settings of the connection."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        env = {**environment(bus), "BUS_SOCKET": "/nonexistent"}
        settings = ["-X", f"socket.path={bus.socket}", "-X", "client.id=own"]
        for command in ("produce t", "consume -e t", "work --print -c 0 t", "reply -c 0 s"):
            done = bus.run(BUSCTL, *command.split(), *settings, env=env, stdin="")
            assert done.returncode == 0, done
