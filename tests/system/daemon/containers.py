# SPDX-License-Identifier: Apache-2.0
"""Follows docs/containers.md, with containers that are made of plain namespaces."""

import contextlib
import ctypes
import os
import pathlib
import subprocess

import harness
import history
import pytest

CLONE_NEWIPC, CLONE_NEWPID, MS_RDONLY, MS_REMOUNT = 0x8000000, 0x20000000, 0x1, 0x20
libc = ctypes.CDLL(None, use_errno=True)


def has_namespaces():
    probe = ["unshare", "--pid", "--fork", "--net", "--ipc", "--mount-proc", "true"]
    return subprocess.run(probe, check=False, capture_output=True).returncode == 0


pytestmark = pytest.mark.skipif(not has_namespaces(), reason="cannot create namespaces")


def call(function, *arguments):
    if function(*arguments) != 0:
        raise OSError(ctypes.get_errno(), function.__name__)


def mount(source, target, kind=None, flags=0, options=None):
    call(libc.mount, os.fsencode(source), os.fsencode(target), kind, flags, options)


def container(bus, is_daemon=False, shm=None):
    """Returns a preexec_fn that gives the child its own mounts, network, IPC and /dev/shm. A client
    sees the socket's directory at /run/shmbus, and does not see the data directory. `shm` is a
    directory to mount at /dev/shm."""

    def enter():
        call(libc.unshare, harness.CLONE_NEWNS | harness.CLONE_NEWNET | CLONE_NEWIPC)
        mount("none", "/", flags=harness.MS_REC | harness.MS_PRIVATE)
        mount("proc", "/proc", b"proc")
        if shm:
            mount(shm, "/dev/shm", flags=harness.MS_BIND)
        else:
            mount("shm", "/dev/shm", b"tmpfs", options=b"size=64m")
        if not is_daemon:
            mount("none", bus.data, b"tmpfs")
            mount("none", "/run", b"tmpfs")
            os.mkdir("/run/shmbus", 0o755)
            mount(bus.socket.parent, "/run/shmbus", flags=harness.MS_BIND)
            mount("none", "/run/shmbus", flags=harness.MS_BIND | MS_REMOUNT | MS_RDONLY)

    return enter


def pid_namespace(bus):
    """Creates a PID namespace, with a first process that does nothing. Returns its path."""
    first = ["sh", "-c", "echo ready; exec tail -f /dev/null"]
    owner = bus.spawn(["unshare", "--pid", "--fork", "--kill-child", *first], "namespace")
    owner.wait_for_line("ready")
    return f"/proc/{owner.pid}/ns/pid_for_children"


@contextlib.contextmanager
def children_in(namespace):
    """Starts the children of this process in a PID namespace for the duration of the block."""
    with open("/proc/self/ns/pid", "rb") as own, open(namespace, "rb") as other:
        call(libc.setns, other.fileno(), CLONE_NEWPID)
        try:
            yield
        finally:
            call(libc.setns, own.fileno(), CLONE_NEWPID)


def new_bus():
    bus = harness.Bus(settings=harness.SMALL_SEGMENTS)
    bus.socket = bus.directory / "run/bus.sock"
    return bus


def client(bus, kind, number, *settings):
    """Starts a worker in a container, and waits until it has produced or consumed."""
    command = [harness.BUILD / "tests/system/lib/worker", kind, "/run/shmbus/bus.sock", "t"]
    command += [number, 0, "worker.pause_us=2000", *settings]
    env = harness.without_leak_check(bus.environment())
    worker = bus.spawn(command, kind, env=env, preexec=container(bus))
    worker.wait_for_lines("ack" if kind == "produce" else "read", 1)
    return worker


def segment_mappings(process):
    """Returns the permissions with which the process has mapped segments."""
    lines = pathlib.Path(f"/proc/{process.pid}/maps").read_text().splitlines()
    return {line.split()[1] for line in lines if line.endswith(".log")}


def use_and_restart(bus, start):
    """Runs a producer in the PID namespace of busd, a producer and a consumer in another, and
    restarts busd. start() starts busd and returns its PID namespace."""
    namespace = start()
    bus.busctl("topic", "create", "t")
    bus.busctl("topic", "create", "stamped", "-c", "message.timestamp.type=LogAppendTime")
    with children_in(namespace):
        direct = client(bus, "produce", 1, "direct=require")
    with children_in(pid_namespace(bus)):
        foreign = client(bus, "produce", 2)
        consumer = client(bus, "consume", 3)
        busctl = harness.BUILD / "tools/busctl/busctl"  # finds the socket at its default path
        arguments = busctl, "produce", "-X", "direct=require", "stamped"
        refused = bus.run(*arguments, stdin="x\n", preexec=container(bus))
    harness.expect_failure(refused, 1, "PID namespace")
    assert "rw-s" in segment_mappings(direct) and "rw-s" in segment_mappings(foreign)
    assert segment_mappings(consumer) == {"r--s"}, segment_mappings(consumer)

    assert bus.stop() == 0, bus.busd.tail()
    start()
    for worker, word in (direct, "ack"), (foreign, "ack"), (consumer, "read"):
        worker.wait_for_lines(word, 10)
    for worker in direct, foreign, consumer:
        assert worker.stop() == 0, worker.tail()
    history.expect_valid([direct, foreign], bus.read_all("t"), [consumer])


def test_busd_on_the_host():
    """busd on the host, and clients in containers."""
    with new_bus() as bus:
        use_and_restart(bus, lambda: f"/proc/{bus.start().pid}/ns/pid")


def test_busd_in_a_pod():
    """busd in a container that shares its PID namespace."""
    with new_bus() as bus:
        pod = pid_namespace(bus)

        def start():
            with children_in(pod):
                bus.start(preexec=container(bus, is_daemon=True))
            return pod

        use_and_restart(bus, start)


def test_memory_topics():
    """Memory topics last as long as the container's /dev/shm."""
    with new_bus() as bus:
        shm = bus.directory / "shm"
        shm.mkdir()

        def restart(**mounts):
            assert not bus.busd or bus.stop() == 0, bus.busd.tail()
            with children_in(pid_namespace(bus)):
                bus.start(preexec=container(bus, is_daemon=True, **mounts))

        restart(shm=shm)
        bus.busctl("topic", "create", "m", "-c", "storage.type=memory")
        bus.busctl("produce", "m", stdin="kept\n")
        restart(shm=shm)
        assert bus.busctl("consume", "-e", "m").stdout == "kept\n"
        restart()
        assert bus.busctl("consume", "-e", "m").stdout == ""
