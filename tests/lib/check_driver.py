# SPDX-License-Identifier: Apache-2.0
"""Tests driver.sh, supervise.py, summary.sh and pytest_shmbus.py: no failure or skip goes
unnoticed, a failure explains itself, and no process outlives its test."""

import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import textwrap

import pytest
from waiting import wait_until

HERE = pathlib.Path(__file__).resolve().parent

IMPORTS = "import os, select, signal, subprocess, sys, harness, pytest\n"
PASSES = "def test_first(): pass\n"
SKIPS = """
@pytest.mark.needs("sh")
def test_there(): pass
@pytest.mark.needs("sh", "no-such-program")
def test_first(): "First."
@pytest.mark.needs("no-such-program")
def test_second(): pass
def test_third(): pytest.skip("a sanitizer interferes")
"""
SKIPS_ALL = "print('the reason', flush=True); os._exit(77)"
STEPS = """
@pytest.mark.step
def test_a(): pass
def test_b(): "A sentence."
@pytest.mark.step
def test_c(): pass
@pytest.mark.step
def test_cd(): pass
"""
CRASHES = """
def crash(bus):
    bus.start().signal(signal.SIGABRT)
    bus.busd.wait()
    answer = 6 * 9
    assert answer == 42
def test_with_fixture(bus):
    crash(bus)
def test_with_own_bus():
    with harness.Bus() as bus:
        crash(bus)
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


def as_case(statements):
    return "def test_first():\n" + textwrap.indent(statements, "    ")


@contextlib.contextmanager
def driver(script, case="", *options, **settings):
    """Starts the driver on a Python test. Yields its process and its directory."""
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        (directory / "t.py").write_text(IMPORTS + script)
        env = {**os.environ, "SHMBUS_CHECK": "", **settings}
        env["TMPDIR"] = name

        command = ["bash", HERE / "driver.sh", "--test-name", "t.py", "--log-file", "t.log"]
        command += ["--trs-file", "t.trs", "--", sys.executable, HERE / "run_pytest.py"]
        command += [f"t.py{case}", "-o", f"cache_dir={name}/cache", *options]
        with subprocess.Popen(
            command, cwd=name, env=env, stdout=subprocess.DEVNULL, start_new_session=True
        ) as process:
            yield process, directory


def summarize(directory, *other_logs):
    """Returns the exit status and the lines of the summary."""
    command = ["bash", HERE / "summary.sh", "t.log", *other_logs]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout.splitlines()


def summary(script, *arguments, **settings):
    with driver(script, *arguments, **settings) as (process, directory):
        process.wait()
        return summarize(directory)


def test_skips_are_counted():
    """The summary counts skipped cases by their reason."""
    missing = "no-such-program is not installed; run ./quickstart check all to install it"
    expected = ["skipped 1 in t: a sanitizer interferes", f"skipped 2 in t: {missing}"]
    assert summary(SKIPS) == (0, [*expected, "1 passed, 0 failed, 3 skipped"])

    expected = ["skipped 1 in t: the reason", "0 passed, 0 failed, 1 skipped"]
    assert summary(SKIPS_ALL) == (0, expected)


def test_unexpected_skips_fail():
    """With SHMBUS_CHECK=whole, an unexpected skip fails."""
    status, lines = summary(SKIPS, SHMBUS_CHECK="whole")
    assert (status, lines[-1]) == (1, "1 passed, 2 failed, 1 skipped"), lines
    assert any(line.startswith("failed in t: First: skipped") for line in lines), lines

    status, lines = summary(SKIPS_ALL, SHMBUS_CHECK="whole")
    assert (status, lines[-1]) == (1, "0 passed, 1 failed, 0 skipped"), lines


def test_slowest_come_first():
    """The summary lists the slowest tests."""
    with driver(PASSES) as (process, directory):
        process.wait()
        (directory / "u.trs").write_text(":global-test-result: PASS\n:seconds: 10000 7\n")
        rows = [line.split() for line in summarize(directory, "u.log")[1][1:3]]
        assert rows[0] == ["10000", "7", "u"] and rows[1][2] == "t", rows


def test_selection_omits_only_what_it_names():
    """A selection has each test that it does not omit, once."""
    command = ["bash", HERE / "select.sh", "a ab b c d", "d b x", "[b]\na"]
    assert subprocess.check_output(command, text=True).split() == ["d", "ab", "c"]


def test_early_exit_fails():
    """A test that exits early fails."""
    for script in "os._exit(0)", PASSES + "def test_second(): os._exit(0)":
        status, lines = summary(script)
        assert status == 1 and any("the plan" in line for line in lines), (script, lines)

    status, lines = summary("")
    assert status == 1 and "  | no case is selected; --collect-only lists the cases" in lines


def test_unwritten_result_fails():
    """A test whose result cannot be written fails.

    As on a full disk, the driver leaves the file of results empty."""
    status, lines = summary("def test_first(): os.remove('t.log'); assert False")
    assert (status, lines) == (1, ["NO RESULT: t", "0 passed, 1 failed, 0 skipped"]), lines


def is_running(pid_file):
    return os.path.exists(f"/proc/{int(pid_file.read_text())}")


@pytest.mark.parametrize(
    "send, number",
    [
        pytest.param(os.killpg, signal.SIGINT, id="Ctrl-C"),
        pytest.param(os.killpg, signal.SIGTERM, id="SIGTERM"),
        pytest.param(os.killpg, signal.SIGKILL, id="SIGKILL"),
        pytest.param(os.kill, signal.SIGKILL, id="SIGKILL for the driver alone"),
    ],
)
def test_interrupted_test_leaves_nothing(send, number):
    """No process outlives a test that is interrupted."""
    with driver(as_case(LEAVES_A_PROCESS + HANGS)) as (process, directory):
        wait_until((directory / "pid").exists, what="the start of the test")
        send(process.pid, number)
        wait_until(lambda: not is_running(directory / "pid"), what="the end of the grandchild")
        assert (directory / "cleaned").exists()


def test_hanging_test_fails():
    """A test that hangs fails."""
    status, lines = summary(as_case("signal.pause()"), SHMBUS_TEST_LIMIT_S="1")
    assert status == 1 and "failed in t: timed out" in lines, lines


def test_passed_test_leaves_nothing():
    """No process outlives a test that passes."""
    with driver(as_case(LEAVES_A_PROCESS)) as (process, directory):
        process.wait()
        assert not is_running(directory / "pid.new")
        assert summarize(directory) == (0, ["1 passed, 0 failed, 0 skipped"])


@pytest.mark.parametrize(
    "selection, expected",
    [
        pytest.param(["::test_c"], ["test_a", "test_c"], id="a step"),
        pytest.param(["::test_b"], ["A sentence"], id="another case"),
        pytest.param(["", "-k", "cd"], ["test_a", "test_c", "test_cd"], id="a step, by -k"),
        pytest.param(["", "-k", "sentence"], ["A sentence"], id="by its sentence"),
        pytest.param(["::test_x"], [], id="no case"),
        pytest.param(["", "-k", "nothing"], [], id="no case, by -k"),
    ],
)
def test_selection(selection, expected):
    """A selected step brings the earlier steps, and to select nothing is a failure."""
    with driver(STEPS, *selection) as (process, directory):
        process.wait()
        assert re.findall("^ok - (.*)", (directory / "t.log").read_text(), re.M) == expected
        assert summarize(directory)[0] == (0 if expected else 1)


@pytest.mark.unsanitized
@pytest.mark.parametrize("case", ["test_with_fixture", "test_with_own_bus"])
def test_failure_explains_itself(case):
    """A failure shows the values, the crash of busd, the kept directory and the command."""
    with driver(CRASHES, f"::{case}") as (process, directory):
        process.wait()
        output = "\n".join(summarize(directory)[1])
        (kept,) = directory.glob("shmbus-system-*")

        assert "assert 54 == 42" in output
        assert "busd-1 had been ended by SIGABRT" in output and "crashed with SIGABRT" in output
        assert (
            "on_crash at " in output
        )  # any thread may receive the signal, but all have this frame
        assert f"kept in {kept}" in output and (kept / "data/format").exists()
        assert re.search(f"to repeat this case: .*tests/run .*t.py::{case}", output)


def test_skipped_case_leaves_no_directory():
    """A bus is removed if the exception that has closed it was no failure."""
    with driver(as_case("with harness.Bus() as bus: bus.start(); pytest.skip('why')")) as started:
        process, directory = started
        process.wait()
        assert summarize(directory)[1][-1] == "0 passed, 0 failed, 1 skipped"
        assert not list(directory.glob("shmbus-system-*"))
