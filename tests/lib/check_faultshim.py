# SPDX-License-Identifier: Apache-2.0
"""Tests the fault injection tools: faultshim.so follows its rules, and powerloss.py loses only
unflushed data."""

import errno
import glob
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
import powerloss
import tap
from waiting import wait_until

BUILD = os.environ.get("top_builddir", ".")
SHIM = os.path.join(BUILD, "tests/lib/.libs/faultshim.so")


def run(program, directory, **variables):
    """Runs Python source under the shim in `directory`. Returns the CompletedProcess."""
    environment = dict(os.environ, LD_PRELOAD=os.path.abspath(SHIM), **variables)
    return subprocess.run(
        [sys.executable, "-c", "import os, sys, mmap\n" + program],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


WRITES = """
fd = os.open("a.log", os.O_RDWR | os.O_CREAT)
for i in range(4):
    try:
        os.pwrite(fd, b"x", i)
        os.fdatasync(fd)
        print("done", i, flush=True)
    except OSError as error:
        print("error", i, error.errno, flush=True)
"""

READS = WRITES.replace('os.pwrite(fd, b"x", i)', "os.pread(fd, 1, i)")


def lines(finished):
    return finished.stdout.split("\n")[:-1]


def check_faults(directory):
    good = [f"done {i}" for i in range(4)]
    finished = run(WRITES, directory)
    tap.case("does nothing without a rule", lines(finished) == good, finished)

    finished = run(WRITES, directory, SHMBUS_FAULT="before:fdatasync:3:kill")
    tap.case(
        "kills before the third fdatasync",
        finished.returncode == -signal.SIGKILL and lines(finished) == good[:2],
        finished,
    )

    finished = run(WRITES, directory, SHMBUS_FAULT="after:pwrite:2:EIO")
    tap.case(
        "reports an error after the call",
        lines(finished) == ["done 0", f"error 1 {errno.EIO}", "done 2", "done 3"]
        and os.path.getsize(os.path.join(directory, "a.log")) == 4,
        finished,
    )

    finished = run(READS, directory, SHMBUS_FAULT="before:pread:2:EIO")
    tap.case(
        "fails a read",
        lines(finished) == ["done 0", f"error 1 {errno.EIO}", "done 2", "done 3"],
        finished,
    )

    finished = run(WRITES, directory, SHMBUS_FAULT="before:pwrite:3+:ENOSPC")
    full = [f"error {i} {errno.ENOSPC}" for i in (2, 3)]
    tap.case("keeps failing with n+", lines(finished) == good[:2] + full, finished)

    finished = run(
        WRITES, directory, SHMBUS_FAULT="before:pwrite@b.log:1:EIO;before:fdatasync@a.lo:4:EIO"
    )
    tap.case(
        "matches the path and accepts several rules",
        lines(finished) == good[:3] + [f"error 3 {errno.EIO}"],
        finished,
    )

    armed = WRITES.replace("os.pwrite", "i == 2 and open('armed', 'w').close(); os.pwrite")
    finished = run(
        armed,
        directory,
        SHMBUS_FAULT="before:fdatasync:1:EIO",
        SHMBUS_FAULT_WHEN=os.path.join(directory, "armed"),
        SHMBUS_FAULT_LOG=os.path.join(directory, "log"),
    )
    tap.case(
        "counts calls only once it is armed",
        lines(finished) == good[:2] + [f"error 2 {errno.EIO}", "done 3"],
        finished,
    )

    with open(os.path.join(directory, "log"), encoding="utf-8") as log:
        words = log.read().split()
    tap.case(
        "logs each injected fault",
        words[1:5] == ["before", "fdatasync", "1", "EIO"] and words[5].endswith("/a.log"),
        words,
    )

    with open(os.path.join(directory, "armed"), "w", encoding="utf-8") as quoted:
        quoted.write("before:fdatasync:4:EIO")
    finished = run(
        WRITES,
        directory,
        SHMBUS_FAULT="before:pwrite:1:EIO;before:fdatasync:4:EIO",
        SHMBUS_FAULT_WHEN=os.path.join(directory, "armed"),
    )
    tap.case(
        "arms only the rules that the file quotes",
        lines(finished) == good[:3] + [f"error 3 {errno.EIO}"],
        finished,
    )

    for bad in (
        "before:fdatasinc:1:EIO",
        "fdatasync:1:EIO",
        "before:fsync:0:EIO",
        "before:fsync:1:EWHAT",
    ):
        finished = run(WRITES, directory, SHMBUS_FAULT=bad)
        tap.case(
            f"rejects the rule {bad}", finished.returncode == 2 and bad in finished.stderr, finished
        )


def check_stop(directory):
    environment = dict(
        os.environ, LD_PRELOAD=os.path.abspath(SHIM), SHMBUS_FAULT="before:fsync:1:stop"
    )
    program = "import os; fd = os.open('s', os.O_RDWR | os.O_CREAT); os.fsync(fd); os._exit(7)"
    child = subprocess.Popen([sys.executable, "-c", program], cwd=directory, env=environment)

    _, status = os.waitpid(child.pid, os.WUNTRACED)
    stopped = os.WIFSTOPPED(status)

    os.kill(child.pid, signal.SIGCONT)
    _, status = os.waitpid(child.pid, 0)
    child.returncode = os.waitstatus_to_exitcode(status)
    tap.case(
        "stops the process until SIGCONT", stopped and child.returncode == 7, (stopped, status)
    )


def check_hold(directory):
    """The held call fails once it is released, because of the preceding rule."""
    armed = os.path.join(directory, "held")
    log = os.path.join(directory, "holds")
    pathlib.Path(armed).touch()
    environment = dict(
        os.environ,
        LD_PRELOAD=os.path.abspath(SHIM),
        SHMBUS_FAULT="before:fdatasync:2:EIO;before:fdatasync:2:hold",
        SHMBUS_FAULT_WHEN=armed,
        SHMBUS_FAULT_LOG=log,
    )
    child = subprocess.Popen(
        [sys.executable, "-c", "import os\n" + WRITES],
        cwd=directory,
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
    )

    output = child.stdout.readline()
    wait_until(
        lambda: os.path.exists(log) and " hold " in pathlib.Path(log).read_text(),
        what="the call to be held",
    )
    held = child.poll() is None

    os.unlink(armed)
    output += child.communicate()[0]
    tap.case(
        "holds a call until the file is removed",
        held and output.splitlines() == ["done 0", f"error 1 {errno.EIO}", "done 2", "done 3"],
        output,
    )


PAGES = """
fd = os.open("log", os.O_RDWR | os.O_CREAT)
os.posix_fallocate(fd, 0, 64 * 4096)
os.ftruncate(fd, 64 * 4096)
for i in range(32):
    os.pwrite(fd, b"F" * 4096, i * 4096)
os.fdatasync(fd)
os.fsync(os.open(".", os.O_RDONLY))
for i in range(32, 64):
    os.pwrite(fd, b"U" * 4096, i * 4096)
open("late", "w").write("late")
os.rename("log", "renamed")
os.write(os.open("once", os.O_WRONLY | os.O_CREAT | os.O_DSYNC), b"S" * 10)
"""


def cut(live, shadow, seed):
    """Simulates a power loss. Returns the resulting directory and the counters."""
    out = f"{live}.{seed}"
    shutil.rmtree(out, ignore_errors=True)
    return out, powerloss.cut(live, shadow, out, seed)


def only(pages, allowed):
    return all(page in allowed for page in pages)


def check_power_loss(directory):
    live, shadow = os.path.join(directory, "live"), os.path.join(directory, "shadow")
    os.mkdir(live)
    powerloss.begin(live, shadow)
    finished = run(PAGES, live, SHMBUS_SHADOW=shadow)
    tap.case("shadowing does not affect the writer", finished.returncode == 0, finished)

    flushed, new, none = b"F" * 4096, b"U" * 4096, bytes(4096)
    torn = [b"U" * 2048 + bytes(2048), bytes(2048) + b"U" * 2048]
    kept_all, names, mixtures, late_bytes, once = True, set(), set(), set(), set()
    for seed in range(64):
        out, _ = cut(live, shadow, seed)
        found = sorted(os.listdir(out))
        names.update(found)
        log = "renamed" if "renamed" in found else "log"
        kept_all &= ("log" in found) != ("renamed" in found)

        with open(os.path.join(out, log), "rb") as file:
            data = file.read()
        pages = [data[i : i + 4096] for i in range(0, len(data), 4096)]
        kept_all &= len(pages) == 64 and only(pages[:32], [flushed])
        kept_all &= only(pages[32:], [new, none] + torn)
        mixtures.add(tuple(pages[32:]))

        # These seeds lose all that is unflushed, or nothing; see powerloss.py.
        if seed % 4 == 0:
            kept_all &= only(pages[32:], [none]) and found == ["log"]
        if seed % 4 == 1:
            kept_all &= only(pages[32:], [new]) and found == ["late", "once", "renamed"]

        for name, seen in (("late", late_bytes), ("once", once)):
            if name in found:
                with open(os.path.join(out, name), "rb") as file:
                    seen.add(file.read())
        shutil.rmtree(out)

    tap.case("flushed pages and one name of a renamed file always survive", kept_all)
    tap.case("unflushed pages may or may not survive", len(mixtures) > 20, len(mixtures))
    tap.case(
        "an unflushed directory entry may or may not survive",
        names == {"log", "renamed", "late", "once"},
        names,
    )
    tap.case(
        "an unflushed file may be empty, zero-filled or complete",
        {b"", b"late"} <= late_bytes <= {b"", b"late", bytes(4)},
        late_bytes,
    )
    tap.case("a write with O_DSYNC is a flush", once == {b"S" * 10}, once)


MEMORY = """
fd = os.open("mapped", os.O_RDWR | os.O_CREAT)
os.ftruncate(fd, 4 * 4096)
os.fsync(fd)
os.fsync(os.open(".", os.O_RDONLY))
pages = mmap.mmap(fd, 4 * 4096)
for i in range(4):
    pages[i * 4096] = 65 + i
pages.flush(4096, 4096)
os.unlink("gone")
os.mkdir("d")
open("d/inside", "w").close()
os.fsync(os.open("d", os.O_RDONLY))
"""


def check_memory_and_begin(directory):
    live, shadow = os.path.join(directory, "live"), os.path.join(directory, "shadow")
    os.mkdir(live)
    with open(os.path.join(live, "gone"), "w", encoding="utf-8") as file:
        file.write("was flushed before")
    powerloss.begin(live, shadow)

    finished = run(MEMORY, live, SHMBUS_SHADOW=shadow)
    tap.case("a mapped file can be flushed", finished.returncode == 0, finished)

    out, counts = cut(live, shadow, 0)
    with open(os.path.join(out, "mapped"), "rb") as file:
        data = file.read()
    firsts = [data[i * 4096] for i in range(4)]
    tap.case("msync flushes only the given pages", firsts == [0, 66, 0, 0], (firsts, counts))

    # The directory was flushed before the file was removed and before d was created.
    tap.case("an unflushed unlink is undone", os.path.exists(os.path.join(out, "gone")))
    tap.case(
        "a directory is lost if its parent was not flushed",
        not os.path.exists(os.path.join(out, "d")),
    )
    with open(os.path.join(out, "gone"), encoding="utf-8") as file:
        text = file.read()
    tap.case("the content recorded by begin is restored", text == "was flushed before", text)

    tool = os.path.join(HERE, "powerloss.py")
    finished = subprocess.run(
        [sys.executable, tool, "cut", live, shadow, out + "b", "1"],
        capture_output=True,
        text=True,
        check=False,
    )
    output = json.loads(finished.stdout)
    tap.case(
        "seed 1 loses nothing",
        output["pages_lost"] == 0 and sorted(os.listdir(out + "b")) == ["d", "mapped"],
        finished,
    )


def main():
    if not glob.glob(SHIM):
        sys.exit(f"{SHIM} is missing: make check builds it")
    for check in (check_faults, check_stop, check_hold, check_power_loss, check_memory_and_begin):
        with tempfile.TemporaryDirectory() as directory:
            check(directory)
    tap.done()


main()
