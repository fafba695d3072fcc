# SPDX-License-Identifier: Apache-2.0
"""Tests the fault injection tools: faultshim.so follows its rules, and powerloss.py loses only
unflushed data."""

import errno
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import types

import powerloss
import pytest
from waiting import wait_until

HERE = os.path.dirname(os.path.abspath(__file__))
BUILD = os.environ.get("top_builddir", ".")
SHIM = os.path.join(BUILD, "tests/lib/.libs/faultshim.so")


@pytest.fixture
def directory():
    with tempfile.TemporaryDirectory() as path:
        yield path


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
DONE = [f"done {i}" for i in range(4)]


def lines(finished):
    return finished.stdout.split("\n")[:-1]


def failing(index):
    """Returns the lines of WRITES or READS if one round fails with EIO."""
    return [*DONE[:index], f"error {index} {errno.EIO}", *DONE[index + 1 :]]


# ---- rules --------------------------------------------------------------------------------------


def test_no_rule(directory):
    """The shim does nothing without a rule."""
    assert lines(run(WRITES, directory)) == DONE


def test_kill(directory):
    """The shim kills before the third fdatasync."""
    finished = run(WRITES, directory, SHMBUS_FAULT="before:fdatasync:3:kill")
    assert finished.returncode == -signal.SIGKILL and lines(finished) == DONE[:2]


def test_error_after_call(directory):
    """The shim reports an error after the call."""
    assert lines(run(WRITES, directory, SHMBUS_FAULT="after:pwrite:2:EIO")) == failing(1)
    assert pathlib.Path(directory, "a.log").read_bytes() == b"xxxx"


def test_failed_read(directory):
    """The shim fails a read."""
    assert lines(run(READS, directory, SHMBUS_FAULT="before:pread:2:EIO")) == failing(1)


def test_lasting_failure(directory):
    """The shim keeps failing with n+."""
    finished = run(WRITES, directory, SHMBUS_FAULT="before:pwrite:3+:ENOSPC")
    assert lines(finished) == DONE[:2] + [f"error {i} {errno.ENOSPC}" for i in (2, 3)]


def test_paths(directory):
    """The shim matches the path and accepts several rules."""
    rules = "before:pwrite@b.log:1:EIO;before:fdatasync@a.lo:4:EIO"
    assert lines(run(WRITES, directory, SHMBUS_FAULT=rules)) == failing(3)


def run_armed_later(directory):
    """Runs WRITES with a rule that is armed in the third round."""
    return run(
        WRITES.replace("os.pwrite", "i == 2 and open('armed', 'w').close(); os.pwrite"),
        directory,
        SHMBUS_FAULT="before:fdatasync:1:EIO",
        SHMBUS_FAULT_WHEN=os.path.join(directory, "armed"),
        SHMBUS_FAULT_LOG=os.path.join(directory, "log"),
    )


def test_armed_later(directory):
    """The shim counts calls only once it is armed."""
    assert lines(run_armed_later(directory)) == failing(2)


def test_log(directory):
    """The shim logs each injected fault."""
    run_armed_later(directory)
    words = pathlib.Path(directory, "log").read_text().split()
    assert words[1:5] == ["before", "fdatasync", "1", "EIO"] and words[5].endswith("/a.log")


def test_quoted_rules(directory):
    """The shim arms only the rules that the file quotes."""
    armed = pathlib.Path(directory, "armed")
    armed.write_text("before:fdatasync:4:EIO")
    rules = "before:pwrite:1:EIO;before:fdatasync:4:EIO"
    assert lines(run(WRITES, directory, SHMBUS_FAULT=rules, SHMBUS_FAULT_WHEN=armed)) == failing(3)


@pytest.mark.parametrize(
    "rule",
    ["before:fdatasinc:1:EIO", "fdatasync:1:EIO", "before:fsync:0:EIO", "before:fsync:1:EWHAT"],
)
def test_invalid_rule(directory, rule):
    """The shim rejects the rule {rule}."""
    finished = run(WRITES, directory, SHMBUS_FAULT=rule)
    assert finished.returncode == 2 and rule in finished.stderr


def test_stop(directory):
    """The shim stops the process until SIGCONT."""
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
    assert stopped and child.returncode == 7


def test_hold(directory):
    """The shim holds a call until the file is removed.

    The held call fails once it is released, because of the preceding rule."""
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
    assert held and output.splitlines() == failing(1)


# ---- power losses -------------------------------------------------------------------------------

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


def run_shadowed(program, directory):
    """Runs a program in the subdirectory "live", whose present files count as flushed."""
    live, shadow = os.path.join(directory, "live"), os.path.join(directory, "shadow")
    os.makedirs(live, exist_ok=True)
    powerloss.begin(live, shadow)
    finished = run(program, live, SHMBUS_SHADOW=shadow)
    return types.SimpleNamespace(live=live, shadow=shadow, finished=finished)


@pytest.fixture(scope="module")
def writer():
    with tempfile.TemporaryDirectory() as path:
        yield run_shadowed(PAGES, path)


@pytest.fixture(scope="module")
def outcomes(writer):
    """For each seed, the files that PAGES has left after a power loss, with their contents."""
    found = []
    for seed in range(64):
        out, _ = cut(writer.live, writer.shadow, seed)
        found.append({path.name: path.read_bytes() for path in pathlib.Path(out).iterdir()})
        shutil.rmtree(out)
    return found


def log_pages(files):
    data = files["renamed" if "renamed" in files else "log"]
    return tuple(data[i : i + 4096] for i in range(0, len(data), 4096))


def test_shadowed_writer(writer):
    """Shadowing does not affect the writer."""
    assert writer.finished.returncode == 0, writer.finished


def test_flushed_pages(outcomes):
    """Flushed pages and one name of a renamed file always survive."""
    flushed, new, none = b"F" * 4096, b"U" * 4096, bytes(4096)
    torn = [b"U" * 2048 + bytes(2048), bytes(2048) + b"U" * 2048]
    for seed, files in enumerate(outcomes):
        names, pages = sorted(files), log_pages(files)
        assert ("log" in names) != ("renamed" in names), seed
        assert len(pages) == 64 and only(pages[:32], [flushed]), seed
        assert only(pages[32:], [new, none] + torn), seed

        # These seeds lose all that is unflushed, or nothing; see powerloss.py.
        if seed % 4 == 0:
            assert only(pages[32:], [none]) and names == ["log"], seed
        if seed % 4 == 1:
            assert only(pages[32:], [new]) and names == ["late", "once", "renamed"], seed


def test_unflushed_pages(outcomes):
    """Unflushed pages may or may not survive."""
    assert len({log_pages(files)[32:] for files in outcomes}) > 20


def test_unflushed_entry(outcomes):
    """An unflushed directory entry may or may not survive."""
    assert {name for files in outcomes for name in files} == {"log", "renamed", "late", "once"}


def test_unflushed_file(outcomes):
    """An unflushed file may be empty, zero-filled or complete."""
    contents = {files["late"] for files in outcomes if "late" in files}
    assert {b"", b"late"} <= contents <= {b"", b"late", bytes(4)}


def test_dsync(outcomes):
    """A write with O_DSYNC is a flush."""
    assert {files["once"] for files in outcomes if "once" in files} == {b"S" * 10}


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


@pytest.fixture(scope="module")
def mapper():
    """MEMORY has run in a directory that was flushed while it had only the file "gone"."""
    with tempfile.TemporaryDirectory() as path:
        os.mkdir(os.path.join(path, "live"))
        pathlib.Path(path, "live/gone").write_text("was flushed before")
        yield run_shadowed(MEMORY, path)


@pytest.fixture(scope="module")
def flushed(mapper):
    """The directory of MEMORY, after a power loss that has discarded all unflushed data."""
    return pathlib.Path(cut(mapper.live, mapper.shadow, 0)[0])


def test_mapped_file(mapper):
    """A mapped file can be flushed."""
    assert mapper.finished.returncode == 0, mapper.finished


def test_msync(flushed):
    """msync flushes only the given pages."""
    assert list((flushed / "mapped").read_bytes()[::4096]) == [0, 66, 0, 0]


def test_unflushed_unlink(flushed):
    """An unflushed unlink is undone."""
    assert (flushed / "gone").exists()


def test_unflushed_parent(flushed):
    """A directory is lost if its parent was not flushed."""
    assert not (flushed / "d").exists()


def test_begin(flushed):
    """The content recorded by begin is restored."""
    assert (flushed / "gone").read_text() == "was flushed before"


def test_command(mapper):
    """Seed 1 loses nothing."""
    out = f"{mapper.live}.1"
    command = [os.path.join(HERE, "powerloss.py"), "cut", mapper.live, mapper.shadow, out, "1"]
    counts = json.loads(subprocess.check_output([sys.executable, *command]))
    assert counts["pages_lost"] == 0 and sorted(os.listdir(out)) == ["d", "mapped"]
