# SPDX-License-Identifier: Apache-2.0
"""Tests busd's startup, startup errors, settings reload and shutdown."""

import os
import pathlib
import re
import shutil
import signal
import socket
import stat

import harness
import pytest

BUSD = harness.BUILD / "busd/busd"
BUSCTL = harness.BUILD / "tools/busctl/busctl"
TOPICS = 1000
IDLE_KIB_MAX = 6 << 10


def is_socket(path):
    return path.exists() and stat.S_ISSOCK(path.lstat().st_mode)


def expect_error(done, code, *words):
    """Asserts the exit code, and that standard error contains all `words`."""
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == code and not missing, (code, missing, done)


# ---- flags and exit codes -----------------------------------------------------------------------


def test_version_and_help(bus):
    """--version and --help print the version and the options."""
    done = bus.run(BUSD, "--version")
    assert done.returncode == 0 and re.search(r"shmbus.* \d+\.\d+\.\d+", done.stdout), done
    done = bus.run(BUSD, "--help")
    assert bus.run(BUSD, "-h").stdout == done.stdout
    flags = ("--data", "--socket", "--config", "--set", "--check-config", "--version", "--help")
    assert done.returncode == 0 and not done.stderr, done
    assert all(flag in done.stdout for flag in flags) and "Example" in done.stdout, done


def test_usage(bus):
    """A usage error is rejected with a hint."""
    for arguments in (["--nonsense"], ["extra"], ["--set", "no-equals"], ["--data"]):
        done = bus.run(BUSD, *arguments)
        assert (
            done.returncode == 2 and arguments[-1] in done.stderr and "--help" in done.stderr
        ), done
    # An unset variable in a script must not select the default paths.
    for flag in ("--data", "--socket", "--config"):
        expect_error(bus.run(BUSD, flag, "", "--check-config"), 2, flag, "empty")


def test_check_config(bus):
    """--check-config accepts valid settings, and creates nothing."""
    path = bus.directory / "good.conf"
    path.write_text("# a comment\nflush.interval.ms = 500\n[busd]\nlog.retention.ms = 7d\n")
    done = bus.run(BUSD, "--data", bus.data, "--config", path, "--check-config")
    assert done.returncode == 0 and str(bus.data) in done.stdout, done
    assert not bus.data.exists(), "--check-config must not create anything"


def test_one_validation(bus):
    """--check-config, a reload and a start reject the same files."""
    path, shared = bus.directory / "busd.conf", bus.directory / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    valid = {"data.dir": bus.data, "socket.path": bus.socket, "listeners": ""}

    def write(settings):
        path.write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))

    write(valid)
    bus.command = lambda: [BUSD, "--config", path]
    bus.start()
    for name, value, reason in (
        ("listeners", "0.0.0.0:0", "would accept unauthenticated clients"),
        ("listeners", "SSL://127.0.0.1:0", "SSL://127.0.0.1:0: a listener with TLS needs"),
        ("advertised.listeners", "a:1", "but listeners has only 0"),
        ("http.listener", "0.0.0.0:0", "a login needs TLS"),
        ("http.listener", "https://127.0.0.1:0", "https://127.0.0.1:0: a listener with TLS needs"),
        ("cluster.advertised.listener", "a:1", "needs a cluster.listener"),
        ("node.roles", "voter", "a single broker needs"),
        ("data.dir", path, "is not a directory"),
        ("socket.path", path, "is not a socket"),
        ("socket.path", shared / "bus.sock", "is writable by other users"),
        ("socket.path", bus.directory / "a/b/bus.sock", "cannot create directory"),
    ):
        write({**valid, "num.partitions": 2, name: value})
        check, start = bus.run(*bus.command(), "--check-config"), bus.run(*bus.command())
        assert check.returncode == start.returncode != 0, (check, start)
        assert reason in check.stderr and reason in start.stderr, (check, start)

        bus.busd.signal(signal.SIGHUP)
        bus.wait_problem("config_rejected", text=reason)
        assert bus.busctl("cluster", "status", check=False).returncode == 1
        assert setting(bus, "num.partitions") == "1"

    write(valid)
    bus.busd.signal(signal.SIGHUP)
    bus.wait_problem("config_rejected", present=False)
    assert bus.stop() == 0


def test_invalid_config_file(bus):
    """An invalid settings file is rejected with a line number."""
    path = bus.directory / "bad.conf"
    for text, words in (
        ("\nflush.intervall.ms = 5\n", (":2:", "flush.intervall.ms", "flush.interval.ms")),
        ("flush.interval.ms = 5\n", (":1:", "flush.interval.ms", "10", "3600000")),
        ("flush.interval.ms = soon\n", (":1:", "soon")),
        ("what is this\n", (":1:",)),
        ("[other]\nflush.interval.ms = 50\n", (":2:", "other")),
        ("num.partitions = 1\nnum.partitions = 2\n", (":2:", "num.partitions")),
    ):
        path.write_text(text)
        expect_error(bus.run(BUSD, "--config", path, "--check-config"), 78, str(path), *words)
        expect_error(bus.run(*bus.command("--config", path)), 78, str(path), *words)
    expect_error(
        bus.run(BUSD, "--config", bus.directory / "none", "--check-config"),
        78,
        str(bus.directory / "none"),
    )


def test_invalid_set_option(bus):
    """An invalid --set is rejected with a hint."""
    for setting, words in (
        ("flush.interval.m=50", ("flush.interval.m", "flush.interval.ms")),
        ("log.segment.byte=1m", ("log.segment.byte", "log.segment.bytes")),
        ("log.segment.bytes=1", ("log.segment.bytes", "65536")),
        ("log.cleanup.policy=burn", ("log.cleanup.policy", "delete", "compact")),
        ("delete.topic.enable=perhaps", ("delete.topic.enable", "perhaps")),
        ("access.direct.x=1", ("access.direct.x",)),
    ):
        expect_error(bus.run(BUSD, "--set", setting, "--check-config"), 78, *words)
        expect_error(bus.run(*bus.command("--set", setting)), 78, *words)


def test_environment_variables(bus):
    """Variables override the file, and options override both."""
    config = bus.directory / "variables.conf"
    config.write_text("num.partitions = 2\ngroups.max = 2\nacls.max = 2\nbroker.rack = a\n")
    variables = {"BUSD_GROUPS_MAX": "3", "BUSD_ACLS_MAX": "3", "BUSD_BROKER_RACK": ""}
    for service in ("KUBERNETES", "BUSD", "BUSD_KAFKA"):
        for suffix in ("SERVICE_HOST", "SERVICE_PORT_KAFKA", "PORT", "PORT_9092_TCP_ADDR"):
            variables[f"{service}_{suffix}"] = "tcp://192.0.2.1:9092"
    bus.start("--config", config, "--set", "acls.max=4", env=bus.environment(extra=variables))
    names = "num.partitions", "groups.max", "acls.max", "broker.rack"
    values = [setting(bus, name) for name in names]
    assert values == ["2", "3", "4", ""], values


def test_invalid_variable(bus):
    """An invalid variable is rejected with a hint."""
    for name, value, words in (
        ("BUSD_LISTENER", "", ["did you mean BUSD_LISTENERS?"]),
        ("BUSD_log.level", "info", ["did you mean BUSD_LOG_LEVEL?"]),
        ("BUSD_", "", ["unset it", "config list"]),
        ("BUSD_" + "X" * 300, "", ["unset it"]),
        ("BUSD_LOG_SEGMENT_BYTES", "1", ["log.segment.bytes", "65536"]),
    ):
        done = bus.run(BUSD, "--check-config", env=bus.environment(extra={name: value}))
        expect_error(done, 78, f"environment variable {name[:100]}", *words)


# ---- paths --------------------------------------------------------------------------------------


def test_default_paths(bus):
    """The default paths depend on the user and the environment.

    --check-config prints the paths without creating them, so root's defaults can be tested
    too."""
    own = f"/tmp/shmbus-{harness.unprivileged_uid()}/bus.sock"
    xdg = {"XDG_STATE_HOME": "/anna/state", "XDG_RUNTIME_DIR": "/anna/run"}
    relative = {"XDG_STATE_HOME": "state", "XDG_RUNTIME_DIR": "run"}
    cases = [
        (harness.drop_root, {}, "/anna/.local/state/shmbus", own),
        (harness.drop_root, xdg, "/anna/state/shmbus", "/anna/run/shmbus/bus.sock"),
        (harness.drop_root, relative, "/anna/.local/state/shmbus", own),
    ]
    if os.geteuid() == 0:
        cases.append((None, xdg, "/var/lib/shmbus", "/run/shmbus/bus.sock"))
    for preexec, variables, data, path in cases:
        env = bus.environment(extra={"HOME": "/anna", **variables})
        command = [bus.program("busd"), "--config", "/dev/null", "--check-config"]
        done = bus.run(*command, env=env, preexec=preexec)
        assert f"\ndata: {data}\nsocket: {path}\n" in done.stdout, (variables, done)
    done = bus.run(*command, "--system", env=env, preexec=harness.drop_root)
    assert "\ndata: /var/lib/shmbus\nsocket: /run/shmbus/bus.sock\n" in done.stdout, done
    done = bus.run(BUSD, "--config", "/dev/null", "--data", "here", "--check-config")
    assert f"\ndata: {os.getcwd()}/here\n" in done.stdout, done


def unprivileged_environment(bus, **variables):
    home = bus.directory / "home"
    home.mkdir(exist_ok=True)
    os.chmod(bus.directory, 0o755)
    if os.geteuid() == 0:
        os.chown(home, harness.NOBODY, harness.NOBODY)
    return bus.environment(extra={"HOME": str(home), **variables}), home


def run_to_ready(bus, env):
    """Starts busd without arguments as an unprivileged user."""
    with harness.Notify(bus.directory / "notify") as notify:
        env = dict(env, NOTIFY_SOCKET=str(notify.path))
        bus.busd = bus.spawn([bus.program("busd")], "busd", env=env, preexec=harness.drop_root)
        notify.wait("READY=1", bus.busd)


def test_xdg_paths(bus):
    """busd takes its paths from the XDG variables."""
    env, home = unprivileged_environment(bus)
    env["XDG_STATE_HOME"] = str(home / "state")
    env["XDG_RUNTIME_DIR"] = str(home / "run")
    for name in ("state", "run"):
        (home / name).mkdir()
        if os.geteuid() == 0:
            os.chown(home / name, harness.NOBODY, harness.NOBODY)
    run_to_ready(bus, env)
    bus.data = home / "state/shmbus"
    assert bus.data.is_dir() and stat.S_IMODE(bus.data.stat().st_mode) == 0o700, bus.data
    assert is_socket(home / "run/shmbus/bus.sock")
    done = bus.run(bus.program("busctl"), "status", env=env, preexec=harness.drop_root)
    assert done.returncode == 0 and str(bus.data) in done.stdout, done
    assert bus.stop() == 0, bus.busd.tail()
    bus.remove_shared_memory()


@pytest.mark.root
def test_client_without_runtime_dir(bus):
    """A client finds its user's busd without XDG_RUNTIME_DIR, or with that of another user."""
    bus.start()
    run = bus.directory / "run"
    directory = run / f"user/{harness.NOBODY}/shmbus"
    directory.mkdir(parents=True)
    (directory / "bus.sock").symlink_to(bus.socket)
    env, home = unprivileged_environment(bus)

    def enter():
        harness.bind_mount(run, "/run")()
        harness.drop_root()

    def finds_busd(**variables):
        done = bus.run(bus.program("busctl"), "topic", "list", env=env | variables, preexec=enter)
        return done.returncode == 0

    assert finds_busd()
    assert finds_busd(XDG_RUNTIME_DIR="/run")
    assert not finds_busd(XDG_RUNTIME_DIR=str(home))

    # A program that has used the system's busd so far stays with it.
    (run / "shmbus").mkdir()
    (run / "shmbus/bus.sock").touch()
    assert not finds_busd()


def tmp_socket_directory():
    """Returns /tmp/shmbus-UID. Skips the case if a busd of that user already created it."""
    directory = pathlib.Path(f"/tmp/shmbus-{harness.unprivileged_uid()}")
    if directory.exists():
        pytest.skip(f"{directory} already exists")
    return directory


def test_paths_without_xdg(bus):
    """Without the XDG variables, busd uses the home directory and /tmp."""
    directory = tmp_socket_directory()
    env, home = unprivileged_environment(bus)
    try:
        run_to_ready(bus, env)
        bus.data = home / ".local/state/shmbus"
        assert bus.data.is_dir() and is_socket(directory / "bus.sock")
        info = directory.stat()
        assert (
            stat.S_IMODE(info.st_mode) == 0o700 and info.st_uid == harness.unprivileged_uid()
        ), info
        done = bus.run(bus.program("busctl"), "status", env=env, preexec=harness.drop_root)
        assert done.returncode == 0, done
        assert bus.stop() == 0, bus.busd.tail()
    finally:
        bus.busd.kill()
        bus.remove_shared_memory()
        shutil.rmtree(directory, ignore_errors=True)


def expect_no_connect(bus, env, directory):
    """A client does not connect to a socket in a directory that another user owns."""
    os.chown(directory, harness.NOBODY - 1, -1)
    with socket.socket(socket.AF_UNIX) as trap:
        trap.bind(str(directory / "bus.sock"))
        os.chmod(directory / "bus.sock", 0o777)
        trap.listen()
        trap.setblocking(False)
        done = bus.run(bus.program("busctl"), "status", env=env, preexec=harness.drop_root)
        assert str(directory) not in done.stdout + done.stderr, done
        try:
            trap.accept()
        except BlockingIOError:
            return
        raise AssertionError("busctl connected to another user's socket")


def test_foreign_socket_directory(bus):
    """A socket directory that another user controls is not used.

    An attacker may have created a world-writable /tmp/shmbus-UID in order to listen there."""
    directory = tmp_socket_directory()
    env, _ = unprivileged_environment(bus)
    try:
        directory.mkdir()
        os.chmod(directory, 0o777)
        done = bus.run(bus.program("busd"), env=env, preexec=harness.drop_root)
        expect_error(done, 1, str(directory), "0700")
        assert not (directory / "bus.sock").exists()
        if os.geteuid() == 0:
            expect_no_connect(bus, env, directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def test_data_without_permission(bus):
    """An inaccessible data directory is reported."""
    bus.data.mkdir()
    os.chmod(bus.data, 0o000)
    os.chmod(bus.directory, 0o777)
    command = [bus.program("busd")] + bus.command()[1:]
    expect_error(bus.run(*command, preexec=harness.drop_root), 1, str(bus.data))
    os.chmod(bus.data, 0o700)


# ---- startup and locking ------------------------------------------------------------------------


def test_second_busd(bus):
    """A second busd does not start."""
    bus.start()
    bus.busctl("topic", "create", "t")
    other = [BUSD, "--data", bus.data, "--socket", bus.directory / "other.sock"]
    expect_error(bus.run(*other), 1, str(bus.data))
    assert not (bus.directory / "other.sock").exists()
    other = [BUSD, "--data", bus.directory / "other", "--socket", bus.socket]
    expect_error(bus.run(*other), 1, str(bus.socket))
    bus.busctl("produce", "t", stdin="a\n")
    assert bus.busctl("consume", "-e", "t").stdout == "a\n"


def test_busctl_waits_for_startup(bus):
    """busctl waits for busd to start.

    busctl retries until busd listens, so a script can run it right after "busd &"."""
    env = bus.environment(fault="before:socket:2:stop")
    status = bus.spawn([BUSCTL, "--socket", bus.socket, "status"], "status", env=env)
    status.wait_stopped()
    bus.start()
    status.signal(signal.SIGCONT)
    assert status.wait() == 0 and str(bus.data) in status.out(), status.tail()


def test_immediate_restart(bus):
    """busd restarts immediately after a kill.

    busd restarts right after kill -9, although the dying process may still hold the lock."""
    bus.start()
    for _ in range(10):
        bus.busd.signal(signal.SIGKILL)
        bus.start()
    bus.busctl("status")


def test_stale_socket(bus):
    """A stale socket is replaced."""
    bus.start()
    bus.kill()
    assert is_socket(bus.socket)
    bus.start()
    bus.busctl("status")
    assert bus.stop() == 0 and not bus.socket.exists()


def test_initial_socket_mode(bus):
    """The socket is created with its final mode.

    The socket has the configured mode from its creation, even before busd is ready."""
    for mode in ("0666", "0600"):
        bus.settings["socket.mode"] = mode
        busd = bus.launch(env=bus.environment(fault="before:chmod@bus.sock:1:stop"))
        busd.wait_stopped()
        assert stat.S_IMODE(bus.socket.stat().st_mode) == int(mode, 8), oct(
            bus.socket.stat().st_mode
        )
        busd.signal(signal.SIGCONT)
        busd.wait_for_line("ready")
        assert stat.S_IMODE(bus.socket.stat().st_mode) == int(mode, 8), oct(
            bus.socket.stat().st_mode
        )
        assert bus.stop() == 0, busd.tail()


def test_regular_file_at_socket_path(bus):
    """A regular file at the socket path is not replaced."""
    bus.socket.write_text("precious")
    expect_error(bus.run(*bus.command()), 1, str(bus.socket))
    assert bus.socket.read_text() == "precious"


def test_newer_format(bus):
    """A data directory in a newer format is rejected."""
    bus.start()
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="kept\n")
    assert bus.stop() == 0
    path = bus.data / "format"
    text = path.read_text()
    number = re.search(r"\d+", text).group()
    path.write_text(text.replace(number, str(int(number) + 1)))
    expect_error(bus.run(*bus.command()), 1, str(bus.data), str(int(number) + 1), "upgrade busd")
    path.write_text(text)
    bus.start()
    assert bus.busctl("consume", "-e", "t").stdout == "kept\n"


def test_foreign_directory(bus):
    """busd leaves the files of others in its directory alone.

    An entry with one of busd's names, in a directory without "format", is not busd's."""
    for name in "trash/1", "deleted/photos-2", "topics/a", "meta/a", "raft/a", "probe", "clock":
        path = bus.data / name
        path.parent.mkdir(parents=True)
        path.write_text("mine")
        before = set(bus.data.rglob("*"))
        for option in (), ("--check-config",):
            done = bus.run(*bus.command(*option))
            assert done.returncode != 0 and "is not a data directory" in done.stderr, done
        assert set(bus.data.rglob("*")) == before and path.read_text() == "mine"
        shutil.rmtree(bus.data)

    # A crash in the first start leaves the first two.
    bus.data.mkdir()
    for name in "lock", "format.new", "notes":
        (bus.data / name).touch()
    bus.start()
    bus.busctl("topic", "create", "t")
    bus.busctl("produce", "t", stdin="kept\n")
    assert bus.stop() == 0

    # The hint repairs a data directory that has lost the file.
    bus.remove_shared_memory()
    (bus.data / "format").unlink()
    expect_error(bus.run(*bus.command()), 1, 'create an empty file "format.corrupt"')
    (bus.data / "format.corrupt").touch()

    # Even in its own directories, busd deletes only names of the form that it gives.
    (bus.data / "trash").mkdir(exist_ok=True)
    foreign = [bus.data / name for name in ("trash/notes", "deleted/notes", "notes")]
    own = [bus.data / name for name in ("trash/4711", "deleted/old-0")]
    for path in foreign + own:
        path.touch()
    bus.start()
    assert bus.busctl("consume", "-e", "t").stdout == "kept\n"
    harness.until(lambda: not any(path.exists() for path in own), "busd to delete its files")
    assert bus.stop() == 0
    assert all(path.exists() for path in foreign)


def test_replaced_socket(bus):
    """A file that has replaced the socket stays."""
    bus.start()
    bus.socket.unlink()
    bus.socket.write_text("mine")
    assert bus.stop() == 0
    assert bus.socket.read_text() == "mine"


# ---- a service manager --------------------------------------------------------------------------


def test_service_manager(bus):
    """The service manager is notified."""
    with harness.Notify(bus.directory / "manager") as notify:
        busd = bus.launch(env=bus.environment(extra={"NOTIFY_SOCKET": str(notify.path)}))
        notify.wait("READY=1", busd)
        bus.busctl("status")
        busd.signal(signal.SIGHUP)
        assert "MONOTONIC_USEC=" in notify.wait("RELOADING=1", busd)
        notify.wait("READY=1", busd)
        busd.signal(signal.SIGTERM)
        notify.wait("STOPPING=1", busd)
        assert busd.wait() == 0, busd.tail()
    assert not bus.socket.exists()


def test_clean_shutdown(bus):
    """SIGINT shuts down without losing records."""
    bus.start()
    bus.busctl("topic", "create", "t")
    lines = "".join(f"{i}\n" for i in range(100))
    bus.busctl("produce", "--acks", "1", "t", stdin=lines)
    bus.busd.signal(signal.SIGINT)
    assert bus.busd.wait() == 0, bus.busd.tail()
    bus.start()
    state = bus.partitions("t")[0]
    assert state["end_offset"] == 100 and state["durable_offset"] == 100, state
    assert bus.busctl("consume", "-e", "t").stdout == lines


def test_log_priorities(bus):
    """Log lines have a timestamp and a level, or a priority.

    Log lines have a timestamp and a level, or journald's priority prefixes in the journal."""
    bus.start("--set", "log.level=debug", env=bus.environment(extra={"TZ": "XYZ+03:30"}))
    second = bus.run(*bus.command())
    assert bus.stop() == 0
    lines = bus.busd.err().splitlines()
    stamp = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}"
    assert lines and all(re.match(stamp + "-03:30 [A-Z]{4,7} ", line) for line in lines), lines
    assert re.match(stamp + r"\S+ ERROR data directory .* in use", second.stderr), second
    journal = 'JOURNAL_STREAM=$(stat -L -c %d:%i /proc/$$/fd/2) exec "$@"'
    busd = bus.spawn(["sh", "-c", journal, "sh", *bus.command()], "busd", env=bus.environment())
    busd.wait_for_line("ready in")
    assert busd.stop() == 0
    lines = busd.err().splitlines()
    assert lines and all(re.match(r"<[3-7]>", line) for line in lines), lines


def setting(bus, name):
    return {row["name"]: row["value"] for row in bus.json("config", "list", "--busd")}[name]


def test_reload_settings(bus):
    """SIGHUP reloads the settings."""
    path = bus.directory / "busd.conf"
    path.write_text("num.partitions = 2\nmax.open.partitions = 100\n")
    bus.start("--config", path)
    bus.busctl("topic", "create", "before")
    path.write_text("num.partitions = 5\nmax.open.partitions = 200\n")
    bus.busd.signal(signal.SIGHUP)
    harness.until(lambda: setting(bus, "num.partitions") == "5", "the new number of partitions")
    bus.busctl("topic", "create", "after")
    counts = {row["topic"]: row["partitions"] for row in bus.json("topic", "list")}
    assert counts == {"before": 2, "after": 5}, counts
    bus.busd.wait_for_line("max.open.partitions=200 takes effect when busd restarts")
    path.write_text("num.partitions = many\n")
    bus.busd.signal(signal.SIGHUP)
    bus.busd.wait_for_line(f"{path}:1:")
    assert setting(bus, "num.partitions") == "5"
    assert bus.stop() == 0


def test_reload_during_start(bus):
    """SIGHUP during the start waits for its end."""
    busd = bus.launch()
    while busd.alive() and not (bus.data / "lock").exists():
        pass  # the start takes only milliseconds
    busd.signal(signal.SIGHUP)
    busd.wait_for_line("reloaded the configuration")
    assert bus.stop() == 0, busd.tail()


# ---- memory, and many topics --------------------------------------------------------------------


@pytest.mark.unsanitized("a sanitizer uses more memory")
def test_idle_memory(bus):
    """An idle busd uses little memory.

    Measures busd's private memory after it has started and served one request."""
    bus.start()
    bus.busctl("status")
    # Clean pages are file-backed: other processes can share them and the kernel can drop them.
    rollup = pathlib.Path(f"/proc/{bus.busd.pid}/smaps_rollup").read_text()
    private = int(re.search(r"^Private_Dirty: +(\d+) kB$", rollup, re.M)[1])
    assert 0 < private <= IDLE_KIB_MAX, rollup


def test_thousand_topics(bus):
    """A thousand topics survive a restart and a kill."""
    names = [f"t{i:04}" for i in range(TOPICS)]
    bus.settings["log.segment.preallocate.bytes"] = 65536
    bus.start()
    bus.busctl("topic", "create", *names)
    bus.busctl("produce", names[-1], stdin="last\n")
    for end in (bus.stop, bus.kill):
        end()
        bus.start()
        listed = [row["topic"] for row in bus.json("topic", "list")]
        assert listed == names, len(listed)
        assert bus.busctl("consume", "-e", names[-1]).stdout == "last\n"
    bus.busctl("produce", names[0], stdin="first\n")
    assert bus.busctl("consume", "-e", names[0]).stdout == "first\n"


def test_idle_connections(bus):
    """Idle connections and connections that send garbage block neither clients nor shutdown."""
    bus.start()
    silent = [socket.socket(socket.AF_UNIX) for _ in range(20)]
    for number, one in enumerate(silent):
        one.connect(str(bus.socket))
        if number % 2:
            one.send(b"GET / HTTP/1.1\r\n\r\n")
    bus.busctl("topic", "create", "t")
    bus.expect_restart()
    for one in silent:
        one.close()
