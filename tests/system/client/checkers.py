# SPDX-License-Identifier: Apache-2.0
"""A correct program gets no report from ThreadSanitizer or valgrind. The program is checkers.c."""

import subprocess

import harness
import pytest

SMALL = ("-c", "max.message.bytes=64k", "-c", "segment.preallocate.bytes=128k")
MEMORY = ("-c", "storage.type=memory", "-c", "retention.bytes=16m")
ROLLING = ("-c", "segment.bytes=1m")


def run(flags, tool, topic, arguments):
    if harness.SANITIZED:
        pytest.skip("a sanitizer interferes")
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", *topic, *SMALL)
        command = [*tool, bus.compile("tests/system/client/checkers.c", *flags), *arguments]
        env = bus.environment(extra={"BUS_SOCKET": str(bus.socket)})
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=180)


def tsan(topic, *setting):
    done = run(["-fsanitize=thread"], [], topic, ["close", *setting])
    assert (done.returncode, done.stderr) == (0, ""), done.stderr


def test_threadsanitizer_50_partitions():
    """ThreadSanitizer: 50 partitions."""
    tsan(["-p", 50])


def test_threadsanitizer_rolls():
    """ThreadSanitizer: rolls and batches."""
    tsan(ROLLING, "linger.ms", "1")


def test_threadsanitizer_exclusive_producer():
    """ThreadSanitizer: an exclusive producer."""
    tsan(MEMORY + ROLLING, "exclusive", "true")


def test_threadsanitizer_through_busd():
    """ThreadSanitizer: through busd."""
    tsan([], "direct", "never")


def test_real_race():
    """ThreadSanitizer: a real race is reported."""
    done = run(["-fsanitize=thread"], [], [], ["race"])
    assert done.returncode == 66 and "global 'unprotected'" in done.stderr, done.stderr


def valgrind(topic, mode):
    kinds = "all" if mode == "close" else "definite"
    tool = ["valgrind", "-q", "--leak-check=full", f"--show-leak-kinds={kinds}"]
    done = run(["-gdwarf-4"], tool, topic, [mode])
    assert (done.returncode, done.stderr) == (0, ""), done.stderr


@pytest.mark.needs("valgrind")
def test_valgrind_exit_100_partitions():
    """valgrind: exit() with 100 partitions."""
    valgrind(["-p", 100], "exit")


@pytest.mark.needs("valgrind")
def test_valgrind_exit_memory_topic():
    """valgrind: exit() with a memory topic."""
    valgrind(MEMORY, "exit")


@pytest.mark.needs("valgrind")
def test_valgrind_close():
    """valgrind: nothing is left after closing."""
    valgrind(ROLLING, "close")
