# SPDX-License-Identifier: Apache-2.0
"""`busctl sandbox`: what the command gets, and that nothing remains, however the sandbox ends."""

import contextlib
import json
import os
import pathlib
import pty
import shutil
import signal
import socket
import stat
import subprocess
import sys

import harness
import pytest

TOOL = harness.BUILD / "tools/busctl/shmbusctl"

# Leaves a record in shared memory, which even a clean shutdown of busd keeps.
FILL_AND_WAIT = """
shmbusctl topic create -m 4m t && echo kept | shmbusctl produce t
echo "ready $BUS_SOCKET $BUS_KAFKA_ADDRESS"
read -r line
"""

# Prints the sender of each SIGINT, which is 0 for the terminal, and uses the bus after SIGTERM.
REPORT_SIGNALS = """
import signal, subprocess
numbers = {signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
print("ready", flush=True)
while (info := signal.sigwaitinfo(numbers)).si_signo == signal.SIGINT:
    print("from", info.si_pid, flush=True)
subprocess.run(["shmbusctl", "status"], check=True, stdout=subprocess.DEVNULL)
raise SystemExit(9)
"""


def environment(bus, **extra):
    variables = {"PATH": f"{TOOL.parent}:{os.environ['PATH']}", "TMPDIR": bus.directory, **extra}
    return bus.environment(extra=variables)


def sandbox(bus, *arguments, stdin=None, **variables):
    return bus.run(TOOL, "sandbox", *arguments, stdin=stdin, env=environment(bus, **variables))


def directories(bus):
    return set(bus.directory.glob("shmbus-sandbox-*"))


def live_processes():
    """Returns the parent and the name of each process that is no zombie, by its pid."""
    found = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has exited
            head, _, tail = (path / "stat").read_text(errors="replace").rpartition(")")
            state, parent = tail.split()[:2]
            if state != "Z":
                found[int(path.name)] = int(parent), head.partition("(")[2]
    return found


class Running:
    """A sandbox in its own process group, whose command waits for a line."""

    def __init__(self, bus):
        command = [TOOL, "sandbox", "--", "sh", "-ec", FILL_AND_WAIT]
        self.tool = bus.spawn(
            command, "sandbox", env=environment(bus), stdin=subprocess.PIPE, preexec=os.setsid
        )
        self.socket, self.kafka = self.tool.wait_for_line(r"^ready (\S+) (\S+)\n").groups()
        self.directory = pathlib.Path(self.socket).parent
        (self.shm,) = harness.Bus(self.directory).shm_directories()

        pids = {key: pid for pid, key in live_processes().items()}
        self.command = pids[self.tool.pid, "sh"]
        self.supervisor = pids[self.tool.pid, "bus-supervisor"]
        self.busd = pids[self.supervisor, "busd"]

    def processes(self):
        return live_processes().keys() & {self.command, self.supervisor, self.busd}

    def files(self):
        return [path for path in (self.directory, self.shm) if path.exists()]

    def finish(self):
        self.tool.popen.communicate(b"\n", harness.TIMEOUT_S)
        assert self.tool.wait() == 0 and not self.files(), self.tool.tail()


@pytest.fixture
def bus():
    """No case may leave the directory of a sandbox behind."""
    with harness.Bus() as own:
        yield own
        assert not directories(own), directories(own)


def test_status_and_streams(bus):
    """The command keeps its streams and its status."""
    done = sandbox(bus, "sh", "-c", "cat; echo error >&2; exit 7", stdin="input")
    assert (done.returncode, done.stdout, done.stderr) == (7, "input", "error\n"), done
    for name, status in ("KILL", 137), ("PIPE", 141), ("INT", -signal.SIGINT):
        assert sandbox(bus, "--", "sh", "-c", f"kill -{name} $$").returncode == status, name
    harness.expect_failure(sandbox(bus, "--", "/missing"), 127, "cannot run /missing")
    harness.expect_failure(sandbox(bus, "--", "/etc/passwd"), 126, "Permission denied")


def test_errors(bus):
    """Errors name their cause."""
    for arguments, status, words in (
        ([], 2, "missing command"),
        (["-c", "num.partition=2", "true"], 1, "num.partitions"),
        (["-c", f"data.dir={bus.data}", "true"], 2, "the sandbox chooses it"),
        (["-c", "listeners=127.0.0.1:0", "true"], 2, "for none, use -c listeners="),
        (["--socket", bus.socket, "true"], 2, "the sandbox chooses it"),
        (["--restart"], 2, "within a sandbox"),
        (["--restart", "--socket", bus.socket], 1, "not in a running sandbox"),
    ):
        harness.expect_failure(sandbox(bus, *arguments), status, words)


def test_without_listener(bus):
    """With an empty `listeners`, busd has no port, also after a restart."""
    script = """
        test -z "${BUS_KAFKA_ADDRESS+set}"
        shmbusctl sandbox --restart
        shmbusctl --json status
    """
    done = sandbox(bus, "-c", "listeners=", "sh", "-ec", script, BUS_KAFKA_ADDRESS="inherited")
    assert done.returncode == 0 and not json.loads(done.stdout)["listeners"], done


def test_unwritable_log(bus):
    """The command does not run if busd cannot be started."""
    env = bus.environment(fault="before:open@/busd.log:1:EACCES", extra={"TMPDIR": bus.directory})
    done = bus.run(TOOL, "sandbox", "--", "echo", "ran", env=env)
    assert done.returncode == 1 and done.stdout == "", done
    assert "exited with status 1" in done.stderr and "Permission denied" in done.stderr, done


def test_installation(bus):
    """An installation works without root, PATH or the host's settings."""
    tool = bus.program("busctl")
    os.chown(bus.directory, harness.unprivileged_uid(), -1)
    (bus.directory / ".config/shmbus").mkdir(parents=True)
    (bus.directory / ".config/shmbus/busd.conf").write_text("a mistake\n")
    env = environment(bus, PATH="/missing", BUSD_MISTAKE="1", BUS_SOCKET="/" + "x" * 200)
    script = f"{tool} topic create t >&2 && {tool} --json topic describe t"

    def run():
        arguments = "sandbox", "-c", "num.partitions=3", "--", "/bin/sh", "-c", script
        return bus.run(tool, *arguments, env=env, preexec=harness.drop_root)

    harness.expect_failure(run(), 1, "cannot find busd", "install")
    (bus.directory / "sbin").mkdir()
    shutil.move(bus.program("busd"), bus.directory / "sbin/busd")
    done = run()
    assert done.returncode == 0 and len(json.loads(done.stdout)["partitions"]) == 3, done


def test_unusable_tmpdir(bus):
    """An unusable TMPDIR is no obstacle."""
    long, shared = bus.directory / ("x" * 220), bus.directory / "shared"
    long.mkdir()
    shared.mkdir()
    shared.chmod(0o777)
    for parent in long, shared, bus.directory / "missing":
        done = sandbox(bus, "shmbusctl", "--json", "status", TMPDIR=parent)
        assert done.returncode == 0, done
        assert not pathlib.Path(json.loads(done.stdout)["data_dir"]).parent.exists()


def test_foreign_null_device(bus):
    """/dev/null may have another owner, as in a rootless container."""
    if os.geteuid() != 0 or not harness.has_mount_namespaces():
        pytest.skip("mounting requires root")
    null = bus.directory / "null"
    os.mknod(null, stat.S_IFCHR | 0o666, os.stat(os.devnull).st_rdev)
    os.chown(null, harness.unprivileged_uid(), -1)

    # The test's directory may be mounted with nodev, which its bind mount inherits.
    script = "mount -n -o remount,bind,dev /dev/null && shmbusctl sandbox -- true"
    enter = harness.bind_mount(null, os.devnull)
    subprocess.run(["sh", "-c", script], env=environment(bus), preexec_fn=enter, check=True)


def test_restart(bus):
    """A restart keeps the data and the port."""
    running = Running(bus)
    host, port = running.kafka.split(":")
    os.kill(running.busd, signal.SIGKILL)
    running.tool.wait_for_line("busd was killed by signal 9")
    with socket.socket() as other, contextlib.suppress(OSError):
        other.bind((host, int(port)))
        raise AssertionError("the port is free while busd is down")

    for _ in "after the crash", "while busd runs":
        assert sandbox(bus, "--restart", BUS_SOCKET=running.socket).returncode == 0
        socket.create_connection((host, int(port))).close()
        assert bus.run(TOOL, "--socket", running.socket, "consume", "-e", "t").stdout == "kept\n"
    assert (running.directory / "busd.log").read_text().count("ready in") == 3
    running.finish()


def test_interrupted_restart(bus):
    """A restart fails if the sandbox ends meanwhile.

    The test plays a supervisor that ends before it has responded."""
    running = Running(bus)
    path = running.directory / "restart.sock"
    path.unlink()
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.settimeout(harness.TIMEOUT_S)
        listener.bind(str(path))
        listener.listen()
        request = bus.spawn([TOOL, "sandbox", "--restart", "--socket", running.socket], "restart")
        listener.accept()[0].close()

    assert request.wait() == 1 and "the sandbox ended before" in request.err(), request.tail()
    running.finish()


def test_signals(bus):
    """A signal reaches the command once, and the bus outlasts it."""
    terminal, other_end = pty.openpty()
    command = ["setsid", "--ctty", TOOL, "sandbox", sys.executable, "-c", REPORT_SIGNALS]
    tool = bus.spawn(command, "sandbox", env=environment(bus), stdin=other_end)
    tool.wait_for_line("ready")
    tool.signal(signal.SIGINT)
    tool.wait_for_line(f"from {tool.pid}")

    # While the tool is stopped, it cannot send a second SIGINT that would merge with the first.
    tool.signal(signal.SIGSTOP)
    tool.wait_stopped()
    os.write(terminal, b"\x03")
    tool.wait_for_line("from 0")
    tool.signal(signal.SIGCONT)
    assert tool.stop() == 9 and tool.count("from") == 2, tool.tail()


def test_killed_tool(bus):
    """The supervisor removes the sandbox of a killed tool."""
    for kill in os.kill, os.killpg:
        running = Running(bus)
        kill(running.tool.pid, signal.SIGKILL)
        harness.until(lambda: not running.processes(), "the end of the processes")
        assert not running.files()


def test_killed_supervisor(bus):
    """The next sandbox removes that of a killed supervisor, but no live one."""
    live, killed = Running(bus), Running(bus)
    assert live.kafka != killed.kafka
    os.kill(killed.supervisor, signal.SIGKILL)
    killed.tool.kill()
    harness.until(lambda: not killed.processes(), "the end of the processes")
    assert len(killed.files()) == 2

    assert sandbox(bus, "true").returncode == 0
    assert not killed.files() and len(live.files()) == 2 and len(live.processes()) == 3

    os.kill(live.supervisor, signal.SIGKILL)
    harness.until(lambda: live.processes() == {live.command}, "the end of busd")
    live.finish()


def test_other_files(bus):
    """Other users' directories, links and similar names stay."""
    if os.geteuid() != 0:
        pytest.skip("switching users requires root")
    names = "0" * 16, "1" * 16, "notes"
    foreign, link, notes = (bus.directory / f"shmbus-sandbox-{name}" for name in names)
    for path in foreign, notes:
        path.mkdir(0o700)
        (path / "file").touch()
    os.chown(foreign, harness.NOBODY, -1)
    link.symlink_to(notes)

    assert sandbox(bus, "true").returncode == 0
    assert all((path / "file").exists() for path in (foreign, link, notes))
    link.unlink()
    shutil.rmtree(foreign)
    shutil.rmtree(notes)


def test_held(bus):
    """Several sandboxes start at once, and end with their input."""
    command = [TOOL, "sandbox", "--hold", "--json"]
    options = {"env": environment(bus), "stdin": subprocess.PIPE}
    tools = [bus.spawn(command, "sandbox", **options) for _ in range(6)]
    for tool in tools:
        addresses = json.loads(tool.wait_for_line(r"^\{.*\}$")[0])
        done = bus.run(TOOL, "--json", "--socket", addresses["socket"], "status")
        assert json.loads(done.stdout)["listeners"] == addresses["kafka_address"], done
        tool.popen.stdin.close()
        assert tool.wait() == 0, tool.tail()


def test_definitions_of_a_cluster(bus):
    """A sandbox checks and applies definitions with more replicas than its one broker can have."""
    path = bus.directory / "cluster.conf"
    heads = "[topic t]\nmin.insync.replicas = 2", "[table a]", "[queue q]", "[queue f]\ntopic = t"
    heads += ("[service s]\nservers = user:1\ncallers = user:2, user:3",)
    path.write_text("".join(f"{head}\nreplicas = 3\n" for head in heads))

    script = f'for option in -n "" ""; do shmbusctl apply $option {path} || exit; done'
    done = sandbox(bus, "--", "sh", "-c", script)
    assert done.returncode == 0 and done.stdout.count("queue f: created") == 2, done
    assert done.stderr.count("ignoring replicas") == 3, done

    path.write_text("[topic t]\nreplicas = 33")
    done = sandbox(bus, "--", "shmbusctl", "apply", "--dry-run", path)
    harness.expect_failure(done, 1, "cluster.conf:2")
