# SPDX-License-Identifier: Apache-2.0
"""Tests busd on unusual file systems and machines: it either works or refuses to start. A seccomp
filter stands in for a file system or a kernel that lacks a feature."""

import ctypes
import errno
import platform
import resource
import shutil
import struct
import subprocess
import sys

import harness
import pytest

# The numbers of system calls on x86_64 and aarch64.
CALLS = {
    "clone3": (435, 435),
    "fallocate": (285, 47),
    "fcntl": (72, 25),
    "flock": (73, 32),
    "futex_waitv": (449, 449),
    "get_robust_list": (274, 100),
    "getrandom": (318, 278),
    "ioprio_set": (251, 30),
    "linkat": (265, 37),
    "madvise": (28, 233),
    "membarrier": (324, 283),
    "memfd_create": (319, 279),
    "preadv2": (327, 286),
    "renameat2": (316, 276),
    "sched_setattr": (314, 274),
    "statx": (332, 291),
    "sync_file_range": (277, 84),
}
# The calls from Linux 5.1 on, except clone3(), which are numbered alike on all machines.
RECENT_CALLS = [*range(424, 435), *range(436, 480)]
F_SETLEASE, F_ADD_SEALS, PUNCH_HOLE, RENAME_NOREPLACE = 1024, 1033, 3, 1
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS = 22, 38


@pytest.fixture
def bus():
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as new_bus:
        yield new_bus


def refusing(*rules):
    """Returns a preexec_fn under which system calls fail. A rule is the name or number of a
    call and an errno, optionally followed by the index and the value of an argument."""
    if platform.machine() not in ("x86_64", "aarch64"):
        pytest.skip("the numbers of this machine's system calls are unknown")
    program = []
    for name, error, *argument in rules:
        number = CALLS[name][platform.machine() == "aarch64"] if name in CALLS else int(name)
        program += [(LOAD, 0, 0, 0), (JUMP_IF_EQUAL, 0, 3 if argument else 1, number)]
        if argument:
            program += [(LOAD, 0, 0, 16 + 8 * argument[0]), (JUMP_IF_EQUAL, 0, 1, argument[1])]
        program.append((RETURN, 0, 0, 0x50000 | error))
    program.append((RETURN, 0, 0, 0x7FFF0000))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))

    def install():
        prctl = ctypes.CDLL(None).prctl
        assert prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
        header = struct.pack("HP", len(program), ctypes.addressof(code))
        assert prctl(PR_SET_SECCOMP, 2, header) == 0

    return install


def limited(kind, soft, hard=None):
    return lambda: resource.setrlimit(kind, (soft, hard or soft))


def mounted(*commands):
    """Returns a preexec_fn that runs mount(8) in a new mount namespace."""
    if not harness.has_mount_namespaces():
        pytest.skip("cannot create a mount namespace")

    def enter():
        assert ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) == 0
        for command in ("--make-rprivate /", *commands):
            subprocess.run(["mount", *command.split()], check=True)

    return enter


def expect_refusal(bus, *words, **options):
    harness.expect_failure(bus.run(*bus.command(), seconds=60, **options), 1, *words)


def expect_working(bus, preexec=None):
    """Fills several segments, and reads them after a crash and after a clean restart."""
    lines = "".join(f"{i:01000}\n" for i in range(2500))
    bus.start(preexec=preexec)
    bus.busctl("topic", "create", "t", "-p", 2)
    bus.busctl("produce", "t", "-p", 1, stdin=lines, preexec=preexec)
    bus.busctl("group", "reset", "g", "t", "--to", "end", "--execute")
    assert len(list(bus.partition_dir("t", 1).glob("0*.log"))) > 1
    for end in (bus.kill, bus.stop):
        assert " ERROR " not in bus.busd.err(), bus.busd.err()
        end()
        bus.start(preexec=preexec)
        bus.busctl("produce", "t", "-p", 1, stdin="more\n", preexec=preexec)
        lines += "more\n"
        assert bus.busctl("consume", "-e", "t", preexec=preexec).stdout == lines
    bus.busctl("topic", "delete", "t")
    assert bus.stop() == 0 and " ERROR " not in bus.busd.err(), bus.busd.err()


def test_required_features(bus):
    """A file system without a required feature is rejected."""
    for rule, words in (
        (("fallocate", errno.EOPNOTSUPP), ("cannot preallocate", str(bus.data), "--data")),
        (("fallocate", errno.EOPNOTSUPP, 1, PUNCH_HOLE), ("cannot punch holes",)),
        (("flock", errno.ENOLCK), ("flock()",)),
    ):
        expect_refusal(bus, *words, preexec=refusing(rule))
    no_mapping = bus.environment(fault="before:mmap@/data/probe:1+:EACCES")
    expect_refusal(bus, "cannot map a file for shared writing", env=no_mapping)
    (bus.data / "PROBE").symlink_to("probe")
    expect_refusal(bus, "not case-sensitive")


@pytest.mark.needs("cc")
@pytest.mark.unsanitized("it preloads a library")
def test_other_lmdb(bus):
    """The first start rejects an LMDB with another file format, and leaves nothing in the way."""
    library = bus.directory / "version.so"
    source = """char *mdb_version(int *major, int *minor, int *patch)
        { *major = 1, *minor = 0, *patch = 2; return "LMDB 1.0.2"; }"""
    command = "cc", "-shared", "-fPIC", "-o", library, "-xc", "-"
    subprocess.run(command, input=source, text=True, check=True)

    env = bus.environment(extra={"LD_PRELOAD": str(library)})
    expect_refusal(bus, "LMDB 1.0.2", "LMDB 0.9", env=env)
    assert not list(bus.data.rglob("data.mdb"))
    bus.start()
    bus.busctl("topic", "create", "t")


def test_sticky_segments(bus):
    """A consumer reads the compressed records of a topic on disk whose files have a sticky bit."""
    lines = ("x" * 2000 + "\n") * 5
    bus.start()
    bus.busctl("topic", "create", "t", "-p", 1)
    bus.busctl("produce", "-X", "compression.type=zstd", "t", stdin=lines)

    subprocess.run(["chmod", "-R", "+t", bus.partition_dir("t")], check=True)
    assert bus.busctl("consume", "-e", "t").stdout == lines


def test_optional_features(bus):
    """The other features of file systems and kernels have fallbacks."""
    missing = ("futex_waitv", "get_robust_list", "sched_setattr", "statx", "sync_file_range")
    rules = [(name, errno.ENOSYS) for name in missing] + [
        ("fcntl", errno.EINVAL, 1, F_SETLEASE),
        ("renameat2", errno.EINVAL, 4, RENAME_NOREPLACE),
        ("linkat", errno.EPERM),
        ("madvise", errno.EINVAL, 2, 22),  # MADV_POPULATE_READ
        ("madvise", errno.EINVAL, 2, 23),  # MADV_POPULATE_WRITE
    ]
    expect_working(bus, refusing(*rules))
    assert "does not support file leases" in bus.busd.err()


def test_required_calls(bus):
    """A kernel or a sandbox without a required call is rejected."""
    for rule, *words in (
        (("preadv2", errno.EOPNOTSUPP), "RWF_NOWAIT", "Linux 5.8", platform.release()),
        (("preadv2", errno.ENOSYS), "RWF_NOWAIT", "Linux 5.8"),
        (("fcntl", errno.EINVAL, 1, F_ADD_SEALS), "F_SEAL_FUTURE_WRITE", "Linux 5.8"),
        (("memfd_create", errno.EPERM), "memfd_create()", "seccomp"),
        (("statx", errno.EPERM), "statx()", "seccomp"),
        (("getrandom", errno.EPERM), "getrandom()", "seccomp"),
        *[(("clone3", errno.EPERM), "clone3()", "seccomp")] * uses_clone3(),
    ):
        expect_refusal(bus, *words, preexec=refusing(rule))


def uses_clone3():
    """Returns true if the C library starts threads with clone3() on this machine."""
    code = "import threading; threading.Thread().start()"
    preexec = refusing(("clone3", errno.EPERM))
    done = subprocess.run([sys.executable, "-c", code], preexec_fn=preexec, capture_output=True)
    return done.returncode != 0


def test_container_filters(bus):
    """No recent system call is needed, in whatever way a sandbox rejects it.

    A filter rejects the calls that are newer than it. Old runtimes did so with EPERM."""
    optional = ("get_robust_list", "ioprio_set", "membarrier", "sched_setattr")
    rules = [(name, errno.EPERM) for name in (*optional, *RECENT_CALLS)]
    preexec = refusing(*rules, ("clone3", errno.ENOSYS))
    expect_working(bus, preexec)
    bus.start(preexec=preexec)
    bus.busctl("topic", "create", "m", "--memory", "4m")
    path = bus.directory / "input"
    path.write_text("".join(f"{i:01000}\n" for i in range(10000)))
    bus.busctl("produce", "-X", "exclusive=true", "m", path, preexec=preexec)
    assert bus.busctl("consume", "-e", "m", preexec=preexec).stdout.endswith("09999\n")


def test_low_limits(bus):
    """Low resource limits are raised or rejected."""
    expect_refusal(bus, "ulimit -n", preexec=limited(resource.RLIMIT_NOFILE, 40))
    expect_refusal(bus, "ulimit -f", preexec=limited(resource.RLIMIT_FSIZE, 1 << 20))
    if not harness.SANITIZED:  # the sanitizers reserve terabytes
        bus.settings["log.segment.bytes"] = "1g"
        expect_refusal(bus, "ulimit -v", preexec=limited(resource.RLIMIT_AS, 64 << 20))
    bus.start(preexec=limited(resource.RLIMIT_FSIZE, 1 << 16, resource.RLIM_INFINITY))
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="only the soft limit was low\n")


@pytest.mark.root
def test_mounts(bus):
    """read-only and unsuitable mounts are rejected, but not a tiny /dev/shm."""
    bus.data.mkdir(0o700)
    read_only = mounted(f"-t tmpfs -o ro,mode=700 none {bus.data}")
    expect_refusal(bus, "cannot write to data directory", "Read-only", preexec=read_only)
    expect_refusal(bus, "/dev/shm", "writable tmpfs", preexec=mounted("-t tmpfs -o ro a /dev/shm"))
    expect_refusal(bus, "/dev/shm", "mount a tmpfs", preexec=mounted("-t ramfs a /dev/shm"))
    bus.start(preexec=mounted("-t tmpfs -o noexec,size=4k a /dev/shm"))
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="x\n")
    assert bus.busctl("consume", "-e", "t").stdout == "x\n"


def test_large_pages(bus):
    """busd uses LMDB files with pages of 16 and 32 KiB.

    LMDB keeps the page size of the machine that created a file: that of its memory, up to 32
    KiB. These are the two meta pages of an empty file."""
    bus.start()
    assert bus.stop() == 0
    for name, page_bytes in (("meta", 32768), ("raft", 16384)):
        shutil.rmtree(bus.data / name)
        (bus.data / name).mkdir(0o700)
        with open(bus.data / name / "data.mdb", "wb") as file:
            for number in range(2):
                page = struct.pack("=Q2xH4xII16x", number, 0x08, 0xBEEFC0DE, 1)
                page += struct.pack("=IH34xq40xqQ", page_bytes, 0x08, -1, -1, 1)
                file.write(page.ljust(page_bytes, b"\0"))
    expect_working(bus)
