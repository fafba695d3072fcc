# SPDX-License-Identifier: Apache-2.0
"""Runs real busd, busctl and worker processes in a private directory, for system tests.

    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "2")
        producer = bus.worker("produce", "t", 1, 1000)
        ...

Nothing here synchronizes by sleeping: start() waits for READY=1, Process.wait_for_line() for a
matching line, and Process.wait_for_lines() for a number of lines of one kind."""

import collections
import contextlib
import ctypes
import fcntl
import functools
import json
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import uuid

import waiting

SOURCE = pathlib.Path(os.environ["top_srcdir"])
BUILD = pathlib.Path(os.environ["top_builddir"])
SANITIZED = os.environ.get("SANITIZED") == "yes"
SHIM = BUILD / "tests/lib/.libs/faultshim.so"
TIMEOUT_S = 60.0
NOBODY = 65534

# With SHMBUS_DIRECT=no, no client may append directly, not even one of root. All records then pass
# through busd, as those of a program with its own user or in a container do.
if os.environ.get("SHMBUS_DIRECT", "yes") not in ("yes", "no"):
    raise ValueError("SHMBUS_DIRECT must be yes or no")
DIRECT = os.environ.get("SHMBUS_DIRECT") != "no"
ACCESS_SETTINGS = {} if DIRECT else {"topic.access.direct": ""}

# With SHMBUS_DELAY=yes, the background threads of busd are slow. A test that asserts before one of
# them has acted then fails in every run, and not just in one of a hundred.
DELAY = os.environ.get("SHMBUS_DELAY") == "yes"
is_delayed = DELAY  # false in a case with the marker "undelayed"
DELAYS = "worker:unlink:1+:delay:100;worker:rename:1+:delay:100;worker:fdatasync:1+:delay:20"

# Matches the start of a sanitizer report on standard error.
REPORT = re.compile(
    r"ERROR: (?:Address|Leak)Sanitizer|WARNING: ThreadSanitizer"
    r"|: runtime error: |Sanitizer CHECK failed"
)

# Matches the health checks that report state which busd could not load.
NOT_LOADED = re.compile("unusable|storage_error")

# Every background flush saves the checkpoints, so that faults also hit those saves.
EAGER_CHECKPOINTS = {"log.flush.offset.checkpoint.interval.ms": 0}
# The minimum segment size, so that tests roll segments without filling the disk.
SMALL_SEGMENTS = {"log.segment.bytes": 1 << 20, "log.segment.preallocate.bytes": 1 << 20}


def is_on_overlayfs():
    """Returns true if data directories are on overlayfs, where clients keep their files open."""
    command = ["stat", "--file-system", "--format=%t", tempfile.gettempdir()]
    return subprocess.check_output(command, text=True).strip() == "794c7630"


def not_installed(what):
    """Returns the reason to skip a case that needs something that the project's script installs."""
    return f"{what} is not installed; run ./quickstart check all to install it"


def until(predicate, what, seconds=TIMEOUT_S, detail=lambda: ""):
    """Waits until the predicate is true and returns its value. Raises TimeoutError on timeout."""
    try:
        return waiting.wait_until(predicate, seconds, what)
    except TimeoutError as error:
        raise TimeoutError(f"{error}\n{detail()}") from None


def expect_failure(done, code, *words):
    """Asserts that a command exited with `code` and printed all `words` on standard error."""
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == code and not missing, (code, missing, done)


def dict_of_unique_keys(pairs):
    """Returns the members of a JSON object. Python's parser would hide a repeated key."""
    members = dict(pairs)
    assert len(members) == len(pairs), f"a key is repeated: {pairs}"
    return members


def drop_root():
    """A preexec_fn that makes the child unprivileged. Does nothing unless run as root."""
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)


@contextlib.contextmanager
def as_user(uid, *groups):
    """Makes this process, which must run as root, act as another user. Sockets that it connects
    meanwhile belong to that user."""
    own_groups = os.getgroups()
    os.setgroups(groups)
    os.setegid(uid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(os.getgid())
        os.setgroups(own_groups)


CLONE_NEWNET, SIOCSIFFLAGS, IFF_UP = 0x40000000, 0x8914, 1


def private_network():
    """Gives this process its own network namespace, with only the loopback interface. Can be used
    as a preexec_fn."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare")
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH14x", b"lo", IFF_UP))


BOOT_ID = "/proc/sys/kernel/random/boot_id"
CLONE_NEWNS, MS_BIND, MS_REC, MS_PRIVATE = 0x20000, 0x1000, 0x4000, 0x40000


def fake_reboot(directory):
    """Returns a preexec_fn that gives the child a new boot id, as after a reboot."""
    path = pathlib.Path(directory) / "boot_id"
    path.write_text(f"{uuid.uuid4()}\n")
    return bind_mount(path, BOOT_ID)


def bind_mount(path, target):
    """Returns a preexec_fn that makes the child see the file `path` at `target`."""

    def enter():
        libc = ctypes.CDLL(None)
        mounts = ((b"none", b"/", MS_REC | MS_PRIVATE), (bytes(path), target.encode(), MS_BIND))
        if libc.unshare(CLONE_NEWNS) or any(
            libc.mount(a, b, None, flags, None) for a, b, flags in mounts
        ):
            raise PermissionError("cannot create a mount namespace")

    return enter


def has_mount_namespaces():
    """Returns a true value if fake_reboot() works on this machine."""
    with tempfile.TemporaryDirectory() as directory:
        try:
            return subprocess.run(["true"], preexec_fn=fake_reboot(directory), check=True)
        except subprocess.SubprocessError:
            return None


def unprivileged_uid():
    """Returns the uid of a child after drop_root()."""
    return NOBODY if os.geteuid() == 0 else os.geteuid()


def sanitizer_reports(text):
    """Returns the first sanitizer report in `text`, as a list. A report must fail the test."""
    return [text[found.start() : found.start() + 6000] for found in REPORT.finditer(text)][:1]


def without_leak_check(env):
    """Disables leak detection, which doubles the run time of the many short-lived programs.
    busd, group members and the unit tests keep it, so libbus is still covered."""
    return {**env, "ASAN_OPTIONS": env.get("ASAN_OPTIONS", "") + ":detect_leaks=0"}


class Process:
    """A child process whose output goes to files. Killed when the Bus exits, at the latest."""

    def __init__(self, arguments, directory, name, env=None, stdin=None, preexec=None, fds=()):
        self.name = name
        self.out_path = directory / f"{name}.out"
        self.err_path = directory / f"{name}.err"
        with open(self.out_path, "ab") as out, open(self.err_path, "ab") as err:
            self.popen = subprocess.Popen(
                [str(a) for a in arguments],
                stdout=out,
                stderr=err,
                stdin=stdin or subprocess.DEVNULL,
                env=env,
                preexec_fn=preexec,
                pass_fds=fds,
            )

        self.pid = self.popen.pid
        self._read_to = 0  # bytes of output already counted in _words
        self._words = collections.Counter()

    def out(self):
        return self.out_path.read_text(errors="replace")

    def err(self):
        return self.err_path.read_text(errors="replace")

    def lines(self):
        """Returns the complete lines so far. A kill may have truncated the last one."""
        return self.out().split("\n")[:-1]

    def count(self, word):
        """Returns how many complete lines start with `word`. Reads only new output."""
        with open(self.out_path, "rb") as out:
            out.seek(self._read_to)
            new_data = out.read()

        end = new_data.rfind(b"\n") + 1
        self._read_to += end
        for line in new_data[:end].splitlines():
            self._words[line.split(b" ", 1)[0].decode(errors="replace")] += 1
        return self._words[word]

    def alive(self):
        return self.popen.poll() is None

    def signal(self, number):
        self.popen.send_signal(number)

    def kill(self):
        if self.alive():
            self.popen.kill()
        self.popen.wait()

    def wait(self, seconds=TIMEOUT_S):
        try:
            return self.popen.wait(seconds)
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"{self.name} did not exit; its output:\n{self.tail()}") from None

    def stop(self, seconds=TIMEOUT_S):
        """Sends SIGTERM and returns the exit status."""
        if self.alive():
            self.popen.terminate()
        return self.wait(seconds)

    def tail(self):
        return self.out()[-2000:] + self.err()[-4000:]

    def until(self, predicate, what, seconds=TIMEOUT_S):
        """Waits until predicate(process) is true. Fails if the process exits first."""
        return until(
            lambda: predicate(self) or self._must_live(what),
            f"{self.name}: {what}",
            seconds,
            self.tail,
        )

    def _must_live(self, what):
        if not self.alive():
            raise RuntimeError(
                f"{self.name} exited ({self.popen.returncode}) before {what}:\n{self.tail()}"
            )
        return False

    def wait_for_line(self, pattern, seconds=TIMEOUT_S):
        """Waits for a line on standard output or standard error that matches `pattern`."""
        return self.until(
            lambda p: re.search(pattern, p.out() + p.err(), re.M),
            f"a line matching {pattern}",
            seconds,
        )

    def wait_for_lines(self, word, more, seconds=TIMEOUT_S):
        """Waits for `more` additional lines that start with `word`."""
        target = self.count(word) + more
        self.until(lambda p: p.count(word) >= target, f"{more} more '{word}' lines", seconds)

    def state(self):
        """Returns the state letter from /proc: T is stopped, Z is a zombie."""
        return pathlib.Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()[0]

    def wait_stopped(self):
        """Waits until the kernel reports the process as stopped."""
        self.until(lambda p: p.state() == "T", "the stopped state")


class Notify:
    """A service manager's notification socket (NOTIFY_SOCKET)."""

    def __init__(self, path):
        self.path = path
        path.unlink(missing_ok=True)
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(path))
        os.chmod(path, 0o777)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()
        self.path.unlink(missing_ok=True)

    def wait(self, word, process, seconds=TIMEOUT_S):
        """Waits for a message that contains `word`. Fails if the process exits without sending
        it."""
        deadline = time.monotonic() + seconds
        while True:
            # Check this first: a process may send the message and exit at once.
            ended = not process.alive()
            while select.select([self.socket], [], [], 0 if ended else 0.02)[0]:
                message = self.socket.recv(4096).decode()
                if word in message:
                    return message
            if ended or time.monotonic() > deadline:
                raise RuntimeError(f"no {word} from {process.name}:\n{process.tail()}")


_open_buses = []  # those that have started a process
_abandoned_buses = []  # those that an exception has closed during the running case


def buses_in_use():
    """Returns the buses that may explain a failure of the running case, first those with a busd."""
    return sorted(_open_buses + _abandoned_buses, key=lambda bus: not bus.daemons)


def remove_abandoned_buses():
    """Is called after each case, once a failure has marked the buses that it keeps."""
    while _abandoned_buses:
        _abandoned_buses.pop().remove_directory()


class Bus:
    daemon = BUILD / "busd/busd"

    def __init__(self, directory=None, **settings):
        if directory:
            self.directory = pathlib.Path(directory)
        self.settings = dict(settings.pop("settings", {}))
        self.busd = None
        self.daemons = []  # each busd that was started; the last one is `busd`
        self.killed_at_exit = []  # the processes that were still running then
        self.is_kept = False  # a case has failed, so the directory remains
        self.processes = []
        self.names = 0
        self._connecting = {}  # for each new worker, a pipe that it closes when it has connected
        self._listening = None, []  # the cache of kafka(): a busd process and its listeners

    def __repr__(self):
        return "the bus"

    @functools.cached_property
    def directory(self):
        """Is made at its first use, so that a bus of a case that does not run leaves nothing."""
        return pathlib.Path(tempfile.mkdtemp(prefix="shmbus-system-"))

    @functools.cached_property
    def data(self):
        return self.directory / "data"

    @functools.cached_property
    def socket(self):
        return self.directory / "bus.sock"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            if process.alive():
                self.killed_at_exit.append(process)
                process.signal(signal.SIGCONT)
            process.kill()
        self._count_connecting()

        reports = [
            report for process in self.processes for report in sanitizer_reports(process.err())
        ]

        self.remove_shared_memory()
        if self in _open_buses:
            _open_buses.remove(self)

        # An exception may end the case, whose report then needs the logs. It may also be a skip,
        # or be expected, so the directory remains only until the result of the case is known.
        if reports or sys.exc_info()[0]:
            _abandoned_buses.append(self)
        else:
            self.remove_directory()
        if reports:
            raise AssertionError("\n".join(reports))

    def remove_directory(self):
        if not self.is_kept:
            shutil.rmtree(self.directory, ignore_errors=True)

    def environment(self, fault=None, shadow=None, when=None, extra=None):
        """Returns the environment for a child. `fault` and `shadow` preload the fault shim."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("BUSD_")}
        for name in ("XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "NOTIFY_SOCKET"):
            env.pop(name, None)
        env.pop("BUS_SOCKET", None)
        env["HOME"] = str(self.directory)

        if fault or shadow:
            env["LD_PRELOAD"] = str(SHIM)
            env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        if fault:
            env["SHMBUS_FAULT"] = fault
            env["SHMBUS_FAULT_LOG"] = str(self.directory / "faults")
        if when:
            env["SHMBUS_FAULT_WHEN"] = str(when)
        if shadow:
            env["SHMBUS_SHADOW"] = str(shadow)

        env.update(extra or {})
        return env

    def program(self, name):
        """Returns a copy of busd, busctl or demo that an unprivileged user can run, even if the
        build directory is not accessible."""
        copy = self.directory / "bin" / name
        if not copy.exists():
            copy.parent.mkdir(exist_ok=True)
            built = {"busd": "busd", "busctl": "tools/busctl", "demo": "tools/demo"}[name]
            shutil.copy(BUILD / built / name, copy)
            copy.chmod(0o755)
            os.chmod(copy.parent, 0o755)
            os.chmod(self.directory, 0o755)
        return copy

    def compile(self, source, *flags):
        """Builds a C program of the source tree against libbus.so, and returns its path."""
        program, libraries = self.directory / pathlib.Path(source).stem, BUILD / ".libs"
        command = [*os.environ["CC"].split(), "-g", "-pthread", *flags, f"-I{SOURCE}/libbus"]
        command += [SOURCE / source, f"-L{libraries}", f"-Wl,-rpath,{libraries}", "-lbus"]
        subprocess.run([*command, "-o", program], check=True)
        return program

    def spawn(self, arguments, name, **options):
        self.names += 1
        process = Process(arguments, self.directory, f"{name}-{self.names}", **options)
        self.processes.append(process)
        if self not in _open_buses:
            _open_buses.append(self)
        if name == "busd":
            self.daemons.append(process)
        return process

    def command(self, *arguments):
        """Returns busd's command line. A setting whose value is None keeps its default. Unless
        a test says otherwise, all users may connect to the socket."""
        command = [self.daemon, "--data", self.data, "--socket", self.socket]
        settings = {"listeners": "", "socket.mode": "0666", **ACCESS_SETTINGS, **self.settings}
        for name, value in settings.items():
            command += ["--set", f"{name}={value}"] if value is not None else []
        return command + list(arguments)

    def launch(self, *arguments, env=None, preexec=None):
        """Starts busd without waiting for it."""
        env = env or self.environment()

        # A test that preloads a shim itself controls the order of events.
        if is_delayed and "LD_PRELOAD" not in env:
            asan = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
            env = {**env, "LD_PRELOAD": str(SHIM), "SHMBUS_FAULT": DELAYS, "ASAN_OPTIONS": asan}

        self.busd = self.spawn(self.command(*arguments), "busd", env=env, preexec=preexec)
        return self.busd

    def start(self, *arguments, env=None, preexec=None):
        """Starts busd and waits for READY=1."""
        with Notify(self.directory / "notify") as notify:
            env = dict(env or self.environment())
            env["NOTIFY_SOCKET"] = str(notify.path)
            busd = self.launch(*arguments, env=env, preexec=preexec)
            notify.wait("READY=1", busd)
        return busd

    def _count_connecting(self):
        """Returns the number of workers that have not connected yet, and are not stopped."""
        pipes = select.poll()
        for pipe in self._connecting:
            pipes.register(pipe)

        for pipe, _ in pipes.poll(0):
            del self._connecting[pipe]
            os.close(pipe)
        return sum(worker.state() != "T" for worker in self._connecting.values())

    def _wait_for_workers(self):
        """A client outlasts a restart of busd only if its bus_open() has returned before."""
        until(lambda: self._count_connecting() == 0, "the workers to connect")

    def kill(self):
        """Simulates a crash of busd with SIGKILL."""
        self._wait_for_workers()
        self.busd.kill()

    def stop(self):
        self._wait_for_workers()
        return self.busd.stop()

    def expect_restart(self):
        """Ends a test that has sent bad input: busd must stop in order, and load all that it has
        stored. Leaves it running."""
        assert self.stop() == 0, self.busd.tail()
        self.start()

        checks = [problem["check"] for problem in self.json("status")[0]["problems"]]
        assert not any(NOT_LOADED.search(check) for check in checks), checks
        assert "to rebuild the snapshot" not in self.busd.err(), self.busd.tail()

    @contextlib.contextmanager
    def paused(self):
        """Keeps busd stopped with SIGSTOP for the duration of the block."""
        self.busd.signal(signal.SIGSTOP)
        self.busd.wait_stopped()
        try:
            yield
        finally:
            self.busd.signal(signal.SIGCONT)

    def run(self, *arguments, seconds=TIMEOUT_S * 2, env=None, stdin=None, preexec=None):
        """Runs a program to completion. Returns a CompletedProcess with text output."""
        done = subprocess.run(
            [str(a) for a in arguments],
            input=stdin if stdin is not None else "",
            capture_output=True,
            text=True,
            errors="replace",
            env=env or self.environment(),
            timeout=seconds,
            preexec_fn=preexec,
        )

        for report in sanitizer_reports(done.stderr):
            raise AssertionError(report)
        return done

    def busctl(self, *arguments, check=True, stdin=None, env=None, preexec=None):
        """Runs busctl. Returns a CompletedProcess with text output."""
        program = BUILD / "tools/busctl/busctl"
        env = without_leak_check(env or self.environment())
        done = self.run(
            program, "--socket", self.socket, *arguments, stdin=stdin, env=env, preexec=preexec
        )
        if check and done.returncode != 0:
            raise RuntimeError(f"busctl {arguments}: {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def json(self, *arguments, **options):
        """Runs busctl with --json and returns the objects it prints, one per line."""
        return [
            json.loads(line, object_pairs_hook=dict_of_unique_keys)
            for line in self.busctl("--json", *arguments, **options).stdout.splitlines()
        ]

    def worker(self, kind, topic, number, count, *settings, env=None, stdin=None, preexec=None):
        arguments = [BUILD / "tests/system/lib/worker", kind, self.socket, topic, number, count]
        env = without_leak_check(env or self.environment())

        self._count_connecting()  # closes the pipes of earlier workers
        pipe, other_end = os.pipe()
        arguments += [*settings, f"worker.opened_fd={other_end}"]
        worker = self.spawn(arguments, kind, env=env, stdin=stdin, preexec=preexec, fds=[other_end])
        os.close(other_end)
        self._connecting[pipe] = worker
        return worker

    def reader(self, topic, name=0, count=0, *settings, idle_timeout_ms=1500):
        """Starts a consumer that reads from the beginning and exits when it becomes idle."""
        return self.worker(
            "consume", topic, name, count, f"worker.give_up_ms={idle_timeout_ms}", *settings
        )

    def read_all(self, topic, *settings):
        """Reads the whole topic with a new consumer and returns its history lines."""
        end = sum(p["end_offset"] - p["start_offset"] for p in self.partitions(topic))
        worker = self.worker("consume", topic, 0, end, *settings) if end else None
        if worker and worker.wait() != 0:
            raise RuntimeError(f"the consumer failed:\n{worker.tail()}")
        return worker.lines() if worker else []

    def kafka(self):
        """Returns the host and port of each TCP listener. The setting listeners=127.0.0.1:0
        creates one listener on a free port."""
        if self._listening[0] is not self.busd:
            text = self.json("status")[0]["listeners"]
            pairs = [word.rsplit(":", 1) for word in text.split(",") if word]
            self._listening = self.busd, [(host.strip("[]"), int(port)) for host, port in pairs]
        return self._listening[1]

    def trace_io(self, action):
        """Runs action() while tracing busd's event loop thread. Returns the result of action()
        and the name and byte count of each I/O system call."""
        strace_path = self.directory / "strace"
        calls = ["strace", "-f", "-o", strace_path, "-e", "trace=desc,network", "-p", self.busd.pid]
        tracer = self.spawn(calls, "strace")
        tracer.wait_for_line("attached")

        result = action()
        tracer.stop()

        # strace splits a call that another thread interrupts into two lines; the second says
        # "resumed".
        line = rf"^{self.busd.pid} +(?:<\.\.\. )?(\w+)(?:\(| resumed>).* = (\d+)$"
        calls_made = re.findall(line, strace_path.read_text(), re.M)
        moves = re.compile("read|write|send|recv")
        return result, [(name, int(n)) for name, n in calls_made if moves.search(name)]

    def wait_first_checkpoint(self, topic):
        """Waits until partition 0, which is being written, can roll without a change of the
        metadata. busd saves a checkpoint before it creates the second segment file."""
        until(lambda: len(list(self.partition_dir(topic).glob("*.log"))) > 1, "a second segment")

    def problem(self, check):
        """Returns the message of a health check, or "" if it passes."""
        problems = self.json("status")[0]["problems"]
        return "".join(each["message"] for each in problems if each["check"] == check)

    def wait_problem(self, check, present=True, text=""):
        """Waits until a health check fails with `text` in its message or, unless `present`, until
        it no longer does."""

        def fails():
            message = self.problem(check)
            return bool(message) and text in message

        until(lambda: fails() == present, f"{check} {text}", detail=lambda: self.problem(check))

    def partitions(self, topic):
        """Returns the partitions listed by `busctl topic describe`."""
        return self.json("topic", "describe", topic)[0]["partitions"]

    def partition_dir(self, topic, partition=0):
        return self.data / "topics" / f"{topic}-{partition}"

    def create_for_large_fetch(self, topic):
        """Creates a topic whose records one Fetch returns at once, because it is in memory. On
        disk, busd would verify them again after a second, and then send only 2 MiB."""
        options = ["storage.type=memory", "retention.bytes=-1"]
        options.append("max.message.bytes=32m")  # or a small /dev/shm would limit its segments
        self.busctl("topic", "create", topic, *(f"-c{option}" for option in options))

    def memory_partition_dir(self, topic, partition=0):
        return self.shm_directories()[0] / f"{topic}-{partition}"

    def shm_directories(self):
        """Returns the shm directories of this data directory and of its copies."""
        instance = self._instance()
        if instance is None:
            return []
        return sorted(pathlib.Path("/dev/shm").glob(f"shmbus-{instance}-*"))

    def doorbells(self):
        """Returns paths that open the doorbells, which are memfds of busd."""
        found = []
        for path in pathlib.Path(f"/proc/{self.busd.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if os.readlink(path) == "/memfd:shmbus (deleted)":
                    found.append(path)
        return found

    def objects(self):
        """Returns the entries of this bus's shm directory."""
        found = []
        for directory in self.shm_directories():
            with contextlib.suppress(FileNotFoundError):
                found += directory.iterdir()
        return sorted(found)

    def generations(self):
        """Returns the names of this bus's control pages. Each shm generation has its own."""
        return [path.name for path in self.objects() if path.suffix == ".ctl"]

    def remove_shared_memory(self):
        """Removes the shared memory and the saved control pages, which a reboot invalidates."""
        for path in self.shm_directories():
            shutil.rmtree(path, ignore_errors=True)
        for path in self.data.glob("topics/*/control-page"):
            path.unlink()

    def _instance(self):
        """Returns the data directory's random instance id, which is part of its object names."""
        path = self.data / "format"
        found = (
            re.search(r"^instance ([0-9a-f]{32})$", path.read_text(), re.M)
            if path.exists()
            else None
        )
        return found.group(1) if found else None
