# SPDX-License-Identifier: Apache-2.0
"""Tests driver.sh, supervise.py, summary.sh and tap.py: no failure or skip goes unnoticed, and no
process outlives its test."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

import tap
from waiting import wait_until

HERE = pathlib.Path(__file__).resolve().parent

IMPORTS = "import os, select, signal, subprocess, sys, tap\n"
SKIPS = """
tap.run("there", lambda: None, needs=["sh"])
tap.run("first", lambda: None, needs=["sh", "no-such-program"])
tap.run("second", lambda: None, needs=["no-such-program"])
tap.skip("third", "a sanitizer interferes")
tap.done()
"""

# The grandchild has its own session, has lost its parent, and is stopped.
LEAVES_A_PROCESS = """
command = "tail -f /dev/null >/dev/null & echo $!"
daemon = subprocess.check_output(command, shell=True, start_new_session=True)
os.kill(int(daemon), signal.SIGSTOP)
with open("pid.new", "wb") as file:
    file.write(daemon)
"""
HANGS = """
try:
    os.rename("pid.new", "pid")
    while True:
        select.select([], [], [], 1)
finally:
    select.select([], [], [], 0.5)  # removing files takes time
    open("cleaned", "w").close()
"""


@contextlib.contextmanager
def driver(script, **settings):
    """Starts the driver on a Python test. Yields its process and its directory."""
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        (directory / "t.py").write_text(IMPORTS + script)
        env = {**os.environ, "SHMBUS_CHECK": "", **settings}
        env["PYTHONPATH"] = os.path.dirname(tap.__file__)

        command = ["bash", HERE / "driver.sh", "--test-name", "t.py", "--log-file", "t.log"]
        command += ["--trs-file", "t.trs", "--", sys.executable, "t.py"]
        with subprocess.Popen(
            command, cwd=name, env=env, stdout=subprocess.DEVNULL, start_new_session=True
        ) as process:
            yield process, directory


def summarize(directory, *other_logs):
    """Returns the exit status and the lines of the summary."""
    command = ["bash", HERE / "summary.sh", "t.log", *other_logs]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout.splitlines()


def summary(script, **settings):
    with driver(script, **settings) as (process, directory):
        process.wait()
        return summarize(directory)


def skips_are_counted():
    missing = "no-such-program is not installed; run ./quickstart check all to install it"
    expected = ["skipped 1 in t: a sanitizer interferes", f"skipped 2 in t: {missing}"]
    assert summary(SKIPS) == (0, [*expected, "1 passed, 0 failed, 3 skipped"])

    expected = ["skipped 1 in t: the reason", "0 passed, 0 failed, 1 skipped"]
    assert summary("print('the reason'); sys.exit(77)") == (0, expected)


def unexpected_skips_fail():
    status, lines = summary(SKIPS, SHMBUS_CHECK="whole")
    assert (status, lines[-1]) == (1, "1 passed, 2 failed, 1 skipped"), lines
    assert any(line.startswith("failed in t: first: skipped") for line in lines), lines

    status, lines = summary("print('the reason'); sys.exit(77)", SHMBUS_CHECK="whole")
    assert (status, lines[-1]) == (1, "0 passed, 1 failed, 0 skipped"), lines


def slowest_come_first():
    with driver("tap.case('first', True); tap.done()") as (process, directory):
        process.wait()
        (directory / "u.trs").write_text(":global-test-result: PASS\n:seconds: 10000 7\n")
        rows = [line.split() for line in summarize(directory, "u.log")[1][1:3]]
        assert rows[0] == ["10000", "7", "u"] and rows[1][2] == "t", rows


def selection_omits_only_what_it_names():
    command = ["bash", HERE / "select.sh", "a ab b c d", "d b x", "b\na"]
    assert subprocess.check_output(command, text=True).split() == ["d", "ab", "c"]


def early_exit_fails():
    for script in "", "tap.done()", "tap.case('first', True); sys.exit(0)":
        status, lines = summary(script)
        assert status == 1 and any("the plan" in line for line in lines), (script, lines)


def unwritten_result_fails():
    """As on a full disk, the driver leaves the file of results empty."""
    status, lines = summary("os.remove('t.log'); tap.case('first', False); tap.done()")
    assert (status, lines) == (1, ["NO RESULT: t", "0 passed, 1 failed, 0 skipped"]), lines


def is_running(pid_file):
    return os.path.exists(f"/proc/{int(pid_file.read_text())}")


def passed_test_leaves_nothing():
    with driver(LEAVES_A_PROCESS + "tap.case('first', True); tap.done()") as (process, directory):
        process.wait()
        assert not is_running(directory / "pid.new")
        assert summarize(directory) == (0, ["1 passed, 0 failed, 0 skipped"])


def interrupted_test_leaves_nothing(send, number):
    with driver(LEAVES_A_PROCESS + HANGS) as (process, directory):
        wait_until((directory / "pid").exists, what="the start of the test")
        send(process.pid, number)
        wait_until(lambda: not is_running(directory / "pid"), what="the end of the grandchild")
        assert (directory / "cleaned").exists()


def hanging_test_fails():
    status, lines = summary("signal.pause()", SHMBUS_TEST_LIMIT_S="1")
    assert status == 1 and "failed in t: timed out" in lines, lines


tap.run("the summary counts skipped cases by their reason", skips_are_counted)
tap.run("with SHMBUS_CHECK=whole, an unexpected skip fails", unexpected_skips_fail)
tap.run("the summary lists the slowest tests", slowest_come_first)
tap.run("a selection has each test that it does not omit, once", selection_omits_only_what_it_names)
tap.run("a test that exits early fails", early_exit_fails)
tap.run("a test whose result cannot be written fails", unwritten_result_fails)
tap.run("a test that hangs fails", hanging_test_fails)
tap.run("no process outlives a test that passes", passed_test_leaves_nothing)
tap.run("no process outlives Ctrl-C", interrupted_test_leaves_nothing, os.killpg, signal.SIGINT)
tap.run("no process outlives SIGTERM", interrupted_test_leaves_nothing, os.killpg, signal.SIGTERM)
tap.run("no process outlives SIGKILL", interrupted_test_leaves_nothing, os.killpg, signal.SIGKILL)
tap.run("no process outlives the driver", interrupted_test_leaves_nothing, os.kill, signal.SIGKILL)
tap.done()
