# SPDX-License-Identifier: Apache-2.0
"""A correct program gets no report from ThreadSanitizer or valgrind. The program is checkers.c."""

import os
import subprocess

import harness
import tap

SMALL = ("-c", "max.message.bytes=64k", "-c", "segment.preallocate.bytes=128k")
MEMORY = ("-c", "storage.type=memory", "-c", "retention.bytes=16m")
ROLLING = ("-c", "segment.bytes=1m")


def run(flags, tool, topic, arguments):
    if os.environ["SANITIZED"] == "yes":
        raise tap.Skip("a sanitizer interferes")
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", *topic, *SMALL)
        command = [*tool, bus.compile("tests/system/client/checkers.c", *flags), *arguments]
        env = bus.environment(extra={"BUS_SOCKET": str(bus.socket)})
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=180)


def tsan(topic, *setting):
    done = run(["-fsanitize=thread"], [], topic, ["close", *setting])
    assert (done.returncode, done.stderr) == (0, ""), done.stderr


def real_race():
    done = run(["-fsanitize=thread"], [], [], ["race"])
    assert done.returncode == 66 and "global 'unprotected'" in done.stderr, done.stderr


def valgrind(topic, mode):
    kinds = "all" if mode == "close" else "definite"
    tool = ["valgrind", "-q", "--leak-check=full", f"--show-leak-kinds={kinds}"]
    done = run(["-gdwarf-4"], tool, topic, [mode])
    assert (done.returncode, done.stderr) == (0, ""), done.stderr


tap.run("ThreadSanitizer: 50 partitions", tsan, ["-p", 50])
tap.run("ThreadSanitizer: rolls and batches", tsan, ROLLING, "linger.ms", "1")
tap.run("ThreadSanitizer: an exclusive producer", tsan, MEMORY + ROLLING, "exclusive", "true")
tap.run("ThreadSanitizer: through busd", tsan, [], "direct", "never")
tap.run("ThreadSanitizer: a real race is reported", real_race)
tap.run("valgrind: exit() with 100 partitions", valgrind, ["-p", 100], "exit", needs=["valgrind"])
tap.run("valgrind: exit() with a memory topic", valgrind, MEMORY, "exit", needs=["valgrind"])
tap.run("valgrind: nothing is left after closing", valgrind, ROLLING, "close", needs=["valgrind"])
tap.done()
