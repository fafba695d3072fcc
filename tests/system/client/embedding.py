# SPDX-License-Identifier: Apache-2.0
"""libbus in a program that closes its standard descriptors, forks, locks its memory, handles
signals, unloads the library, or stays idle. The program is host.c."""

import contextlib
import os
import pathlib
import re
import resource
import signal
import subprocess
import sys

import harness
import pytest

HOST = harness.BUILD / "tests/system/client/host"
MIB = 1 << 20
IDLE = ("idle_producer", "waiting_consumer", "paused_consumer", "paused_event_loop")

UNLOAD = """
import _ctypes, ctypes, os, signal, sys
signal.signal(signal.SIGBUS, lambda *_: os._exit(0))
lib = ctypes.CDLL(sys.argv[1])
lib.bus_config_new.restype = ctypes.c_void_p
config = ctypes.c_void_p(lib.bus_config_new())
bus, producer, topic = (ctypes.c_void_p() for _ in range(3))
assert lib.bus_config_set(config, b"socket.path", sys.argv[2].encode()) == 0
assert lib.bus_open(config, ctypes.byref(bus)) == 0
assert lib.bus_producer_open(bus, config, ctypes.byref(producer)) == 0
assert lib.bus_producer_topic(producer, b"t", ctypes.byref(topic)) == 0
assert lib.bus_producer_close(ctypes.byref(producer), -1) == 0
lib.bus_close(ctypes.byref(bus))
_ctypes.dlclose(lib._handle)
signal.raise_signal(signal.SIGBUS)
sys.exit("the handler did not run")
"""


FAULTS = {signal.Signals[f"SIG{name}"] for name in "ABRT BUS FPE ILL SEGV SYS TRAP".split()}


def blocked_signals(thread):
    mask = int(re.search(r"SigBlk:\s*(\w+)", (thread / "status").read_text())[1], 16)
    return {n for n in signal.valid_signals() if mask >> (n - 1) & 1}


@contextlib.contextmanager
def bus_with_topic(**settings):
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        yield bus


def start(bus, scenario, topic="t"):
    host = bus.spawn([HOST, scenario, bus.socket, topic], scenario, stdin=subprocess.PIPE)
    harness.until(lambda: host.count("ready") or not host.alive(), scenario, detail=host.tail)
    if host.popen.poll() == 77:
        pytest.skip("mlockall() is not permitted")
    assert host.alive(), host.tail()
    return host


def finish(host):
    host.popen.stdin.close()
    assert host.wait() == 0, (host.name, host.popen.returncode, host.tail())


def without_sanitizer():
    if harness.SANITIZED:
        pytest.skip("a sanitizer interferes")


def descriptors(pid):
    """Returns what each descriptor of the process refers to, by number."""
    found = {}
    for path in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found[int(path.name)] = os.readlink(path)
    return found


def files(pid):
    """Returns the open and the mapped files of the process."""
    maps = pathlib.Path(f"/proc/{pid}/maps").read_text()
    return {*descriptors(pid).values(), *re.findall(r"(?m) (/.*)$", maps)}


def deleted_segments(bus, host):
    """Returns the deleted files of the data directory that the host holds, except the empty one."""
    held = [name for name in files(host.pid) if name.startswith(str(bus.data))]
    return [name for name in held if name.endswith("(deleted)") and "writers.lock" not in name]


def runs(scenario):
    without_sanitizer()
    with bus_with_topic() as bus:
        done = bus.run(HOST, scenario, bus.socket, "t")
        assert done.returncode == 0, done


def test_closed_stdio():
    """libbus avoids descriptors 0 to 2 and sets close-on-exec."""
    runs("closed_stdio")


def test_programs_without_stdio():
    """busd and busctl start with descriptors 0 to 2 closed."""

    def close_stdio():
        os.closerange(0, 3)

    with harness.Bus() as bus:
        bus.start(preexec=close_stdio)
        bus.busctl("topic", "create", "t", preexec=close_stdio, check=False)
        bus.busctl("produce", "t", stdin="hello\n")
        assert [descriptors(bus.busd.pid)[fd] for fd in range(3)] == ["/dev/null"] * 3
        for command in ("produce", "t"), ("consume", "-e", "t"):
            assert bus.busctl(*command, preexec=close_stdio, check=False).returncode == 1, command
        assert bus.busctl("consume", "-e", "t").stdout == "hello\n"
        assert bus.stop() == 0


def test_forked():
    """A forked child keeps nothing and cannot use the parent's handles."""
    without_sanitizer()
    with bus_with_topic() as bus:
        host = start(bus, "forked")
        child = int(pathlib.Path(f"/proc/{host.pid}/task/{host.pid}/children").read_text())
        shared = (str(bus.data), "/dev/shm/")
        assert any(name.startswith(shared) for name in files(host.pid))
        assert not any(name.startswith(shared) for name in files(child)), files(child)
        assert sorted(descriptors(child)) == [0, 1, 2], descriptors(child)
        finish(host)


def test_cancelled_thread():
    """A cancelled thread does not block fork()."""
    runs("cancelled")


def test_locked_memory():
    """mlockall() does not lock segments."""
    without_sanitizer()
    if os.geteuid() != 0 and 0 <= resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] < 8 * MIB:
        pytest.skip("RLIMIT_MEMLOCK is below 8 MiB")
    with bus_with_topic(**{"log.segment.bytes": 256 * MIB}) as bus:
        host = start(bus, "locked_memory")
        status = pathlib.Path(f"/proc/{host.pid}/status").read_text()
        assert int(re.search(r"VmLck:\s*(\d+)", status)[1]) * 1024 < 128 * MIB, status
        bus.kill()
        os.truncate(bus.partition_dir("t") / f"{0:020}.log", 0)
        finish(host)


@pytest.mark.root
def test_locked_stacks():
    """After mlockall(), a producer's threads start under the usual limits."""
    without_sanitizer()
    limits = "prlimit", f"--memlock={8 * MIB}", f"--stack={8 * MIB}"
    without_exemption = "setpriv", "--bounding-set=-ipc_lock", "--inh-caps=-ipc_lock"
    with bus_with_topic() as bus:
        done = bus.run(*limits, *without_exemption, HOST, "locked_stacks", bus.socket, "t")
        assert done.returncode == 0, done


def test_signals():
    """Signals interrupt no call and reach no library thread."""
    without_sanitizer()
    with bus_with_topic(**{"group.initial.rebalance.delay.ms": 0}) as bus:
        host = start(bus, "interrupted")
        tasks = pathlib.Path(f"/proc/{host.pid}/task").iterdir()
        threads = [task for task in tasks if task.name != str(host.pid)]
        assert len(threads) == 5, threads
        expected = signal.valid_signals() - FAULTS - {signal.SIGKILL, signal.SIGSTOP}
        for thread in threads:
            assert blocked_signals(thread) == expected
        for thread in pathlib.Path(f"/proc/{bus.busd.pid}/task").iterdir():
            assert not blocked_signals(thread) & FAULTS, (thread / "comm").read_text()
        finish(host)


def test_sigbus_handler_installed_before():
    """A SIGBUS handler that is installed before libbus runs."""
    runs("sigbus_before")


def test_sigbus_handler_installed_after():
    """A SIGBUS handler that is installed after libbus runs."""
    runs("sigbus_after")


def test_unloaded():
    """A SIGBUS handler runs after dlclose()."""
    without_sanitizer()
    with bus_with_topic() as bus:
        done = bus.run(sys.executable, "-c", UNLOAD, harness.BUILD / ".libs/libbus.so", bus.socket)
        assert done.returncode == 0, done


def test_idle_clients():
    """Idle clients release deleted segments, but not live records."""
    settings = {**harness.SMALL_SEGMENTS, "log.retention.check.interval.ms": 100}
    with bus_with_topic(**settings) as bus:
        bus.busctl("topic", "create", "gone", "-p", "1")
        hosts, holders = [], []
        for topic in "t", "gone":
            hosts += [start(bus, scenario, topic) for scenario in IDLE]
            holders.append(start(bus, "record_holder", topic))
        bus.busctl("produce", "--acks", "1", "t", stdin=("x" * 1000 + "\n") * 4000)
        bus.busctl("topic", "alter", "t", "-c", "retention.bytes=1m")
        bus.busctl("topic", "delete", "-y", "gone")
        harness.until(
            lambda: not (bus.partition_dir("t") / f"{0:020}.log").exists()
            and not bus.partition_dir("gone").exists()
            and all(len(deleted_segments(bus, holder)) == 1 for holder in holders)
            and not any(deleted_segments(bus, host) for host in hosts),
            "the release of all deleted segments without live records",
            detail=lambda: str([(p.name, deleted_segments(bus, p)) for p in hosts + holders]),
        )
        for host in hosts + holders:
            finish(host)
