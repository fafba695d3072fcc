# SPDX-License-Identifier: Apache-2.0
"""Tests that busd, libbus and busctl refuse paths that another user controls."""

import os
import pathlib
import re
import shutil
import socket

import harness
import kafka_wire as wire
import pytest

OTHER = harness.NOBODY - 1


def give_away(path):
    if os.geteuid() != 0:
        pytest.skip("changing the owner requires root")
    os.lchown(path, OTHER, OTHER)


def foreign_directory(parent):
    (parent / "bad").mkdir()
    give_away(parent / "bad")


def writable_directory(parent):
    (parent / "bad").mkdir()
    (parent / "bad").chmod(0o777)


def group_writable_directory(parent):
    foreign_directory(parent)
    os.chown(parent / "bad", 0, OTHER)
    (parent / "bad").chmod(0o770)


def foreign_link(parent):
    (parent / "good").mkdir()
    (parent / "bad").symlink_to("good")
    give_away(parent / "bad")


def own_link_to_foreign_directory(parent):
    (parent / "bad-target").mkdir()
    give_away(parent / "bad-target")
    (parent / "bad").symlink_to(parent / "bad-target")


UNTRUSTED = {
    "foreign directory": foreign_directory,
    "writable directory": writable_directory,
    "group writable directory": group_writable_directory,
    "foreign link": foreign_link,
    "own link to foreign directory": own_link_to_foreign_directory,
}


@pytest.mark.parametrize("what", UNTRUSTED)
def test_refused(what):
    """Refused: {what}."""
    with harness.Bus() as bus, socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        peers = f"cluster.listener=127.0.0.1:{reserved.getsockname()[1]}"
        UNTRUSTED[what](bus.directory)
        bad = bus.directory / "bad"
        (bad / "file").touch()
        tls = "--set", "listeners=SSL://127.0.0.1:0", "--set"
        for code, *arguments in (
            (1, "--data", bad),
            (1, "--data", bad / "new/data"),
            (1, "--socket", bad / "bus.sock"),
            (78, "--config", bad / "file"),
            (78, "--set", peers, "--join", bad / "file"),
            (78, *tls, f"ssl.certificate.location={bad}/file"),
            (78, *tls, f"ssl.key.location={bad}/file"),
        ):
            done = bus.run(*bus.command(*arguments), seconds=20)
            harness.expect_failure(done, code, str(bad), "choose another path")
        assert os.listdir(bad) == ["file"]


@pytest.mark.root
def test_files_of_root():
    """If root owns a file of busd, the error and --check-config name the owner and the remedy."""
    records = ("x" * 400_000 + "\n") * 7  # for three segments
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        os.chown(bus.directory, harness.NOBODY, harness.NOBODY)
        env = harness.without_leak_check(bus.environment())

        def run_busd(*arguments):
            return bus.run(*bus.command(*arguments), env=env, preexec=harness.drop_root)

        def start():
            bus.launch(env=env, preexec=harness.drop_root).wait_for_line("ready")

        start()
        bus.busctl("topic", "create", "t", "-c", "segment.bytes=1m")
        bus.busctl("produce", "t", stdin=records)
        harness.until((bus.data / "clock").exists, "the clock to be saved")
        assert bus.stop() == 0
        paths = sorted(bus.data.rglob("*"))
        (bus.data / "lost+found").mkdir(0o700)

        partition = bus.partition_dir("t")
        for path in filter(pathlib.Path.exists, paths):  # a start deletes some
            os.chown(path, 0, 0)
            words = f"{path} is owned by user root", f"chown -R nobody {bus.data}"
            harness.expect_failure(run_busd("--check-config"), 1, *words)
            if path.parent in (bus.data, bus.data / "meta", bus.data / "raft"):
                harness.expect_failure(run_busd(), 1, *words)
            elif path == partition or path.match("0*.log") or path.name == "partition.metadata":
                start()
                with wire.Client(bus.socket) as client:  # a Fetch response has no message
                    client.fetch("t", int(path.stem) if path.suffix == ".log" else 0)
                bus.busd.wait_for_line(f"Fetch.*{re.escape(words[0])}")
                done = bus.busctl("consume", "-e", "t", check=False)
                assert all(word in done.stderr for word in words), done.stderr
                assert bus.stop() == 0
            os.chown(path, harness.NOBODY, harness.NOBODY)

        assert run_busd("--check-config").returncode == 0
        start()
        assert bus.busctl("consume", "-e", "t").stdout == records


@pytest.fixture(scope="module")
def bus():
    """Yields a running bus that has a backup."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="a record\n")
        bus.busctl("backup", bus.directory / "backup")
        (bus.directory / "secret").write_text("a secret of this user\n")
        yield bus


@pytest.mark.parametrize("what", UNTRUSTED)
def test_refused_by_busctl(bus, what):
    """Refused by busctl: {what}."""
    prepare = UNTRUSTED[what]
    parent = bus.directory / prepare.__name__
    parent.mkdir()
    prepare(parent)
    bad, backup = parent / "bad", bus.directory / "backup"

    def expect_refusal(*arguments):
        harness.expect_failure(bus.busctl(*arguments, check=False), 1, str(bad))

    for target in bad, bad / "new":
        expect_refusal("backup", target)
        expect_refusal("restore", backup, target)
    expect_refusal("restore", backup, bad / "missing/new")
    assert os.listdir(bad) == []
    shutil.copytree(backup, bad / "copy")
    expect_refusal("restore", "--verify", bad / "copy")
    expect_refusal("restore", bad / "copy", parent / "data")
    (bad / "password").write_text("chosen by another user\n")
    expect_refusal("user", "add", "anna", "-f", bad / "password")


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def test_hostile_backup(bus):
    """A backup cannot lead out of its directory.

    It belongs to this user, as after unpacking an archive, and its checksums are right."""
    secret = (bus.directory / "secret").read_bytes()
    copy, data = bus.directory / "hostile", bus.directory / "restored"
    outside = bus.directory / "outside"
    outside.mkdir()
    (outside / "1.log").write_bytes(secret)

    def write(path):
        path.write_bytes(secret)

    for name, create, words in (
        ("topics/t-0/1.log", lambda path: path.symlink_to(outside / "1.log"), "symbolic link"),
        ("topics/u-0/1.log", lambda path: path.parent.symlink_to(outside), "symbolic link"),
        ("topics/t-0/1.log", os.mkfifo, "not a regular file"),
        ("topics/../1.log", write, "invalid line"),
        ("topics/./1.log", write, "invalid line"),
        ("topics/t-0/\x1b[2J", write, "invalid line"),
        ("topics/t-0/1.log.swap", write, "invalid line"),
    ):
        for directory in copy, data:
            shutil.rmtree(directory, ignore_errors=True)
        shutil.copytree(bus.directory / "backup", copy)
        create(copy / name)
        text = (copy / "manifest").read_bytes().rpartition(b"end ")[0]
        text += f"{crc32c(secret):08x} {len(secret)} {name}\n".encode()
        (copy / "manifest").write_bytes(text + b"end %08x\n" % crc32c(text))
        harness.expect_failure(bus.busctl("restore", copy, data, check=False), 1, words)
        assert secret not in [path.read_bytes() for path in data.rglob("*") if path.is_file()]


def test_files_of_another_user(bus):
    """Another user's files cannot redirect busctl.

    busctl reads them, but their owner can neither redirect nor block it."""
    home = bus.directory / "home"
    shutil.copytree(bus.directory / "backup/topics/t-0", home)
    (home / "lines").write_text("a line of the other user\n")
    (home / "own").symlink_to("lines")
    (home / "foreign").symlink_to(bus.directory / "secret")
    (home / "parent").symlink_to("..")
    (bus.directory / "indirect").symlink_to(home / "foreign")
    for path in home, *home.iterdir():
        give_away(path)
    bus.busctl("produce", "t", home / "own")
    bus.busctl("produce", "t", "/dev/stdin", stdin="a line from a pipe\n")
    for path in home / "foreign", home / "parent/secret", bus.directory / "indirect":
        harness.expect_failure(bus.busctl("produce", "t", path, check=False), 1, "symbolic link")
    text = bus.busctl("consume", "-e", "t").stdout
    assert "other user" in text and "pipe" in text and "secret" not in text, text

    bus.busctl("log", "verify", home)
    for name in f"{0:020}.index", "cleaner-checkpoint", f"{5:020}.log":
        os.mkfifo(home / name)
        done = bus.busctl("log", "verify", home, check=False)
        assert "not a regular file" in done.stdout + done.stderr, done
        (home / name).unlink()
        (home / name).symlink_to(bus.directory / "secret")
        give_away(home / name)
        done = bus.busctl("log", "verify", home, check=False)
        assert "symbolic link" in done.stdout + done.stderr, done
        (home / name).unlink()


def test_planted_link():
    """Refused: a link in the data directory.

    The data directory is private now, but its previous owner has left a link in it."""
    with harness.Bus() as bus:
        bus.data.mkdir(0o700)
        (bus.data / "lock").symlink_to(bus.directory / "victim")
        give_away(bus.data / "lock")
        harness.expect_failure(bus.run(*bus.command(), seconds=20), 1, f"{bus.data}/lock")
        assert not (bus.directory / "victim").exists()


def test_new_tmpfs():
    """An empty tmpfs is made private.

    A directory with the default mode of a tmpfs is accepted only while it is empty."""
    with harness.Bus() as bus:
        bus.data.mkdir()
        bus.data.chmod(0o1777)
        (bus.data / "file").touch()
        harness.expect_failure(bus.run(*bus.command(), seconds=20), 1, "writable by other users")
        assert bus.data.stat().st_mode & 0o7777 == 0o1777
        (bus.data / "file").unlink()
        bus.start()
        assert bus.data.stat().st_mode & 0o7777 == 0o700


def test_own_links():
    """The user's own links are followed."""
    with harness.Bus() as bus:
        (bus.directory / "real").mkdir()
        bus.data.symlink_to("./real/../real/")
        bus.start("--config", "/dev/null")
        assert (bus.directory / "real/format").exists()


@pytest.mark.root
def test_impostor():
    """libbus refuses an impostor's socket.

    Another user listens in /tmp/shmbus-UID. The client sends it nothing."""
    directory = pathlib.Path(f"/tmp/shmbus-{1_000_000 + os.getpid()}")
    directory.mkdir()
    with harness.Bus() as bus, socket.socket(socket.AF_UNIX) as trap:
        bus.socket = directory / "bus.sock"
        try:
            trap.bind(str(bus.socket))
            os.seteuid(OTHER)
            trap.listen()
            os.seteuid(0)
            harness.expect_failure(bus.busctl("status", check=False), 1, f"uid {OTHER}")
            with trap.accept()[0] as connection:
                assert connection.recv(1) == b""
        finally:
            bus.socket.unlink()
            directory.rmdir()


@pytest.mark.root
def test_kubernetes_volumes():
    """The guide's init container makes the volumes of Kubernetes usable.

    Kubernetes gives a volume to root, and makes an emptyDir writable for all users."""
    step = re.search(r"- (chown .*)", (harness.SOURCE / "docs/containers.md").read_text())[1]
    step = step.replace("9092", str(harness.NOBODY))

    with harness.Bus() as bus:
        bus.socket = bus.directory / "volume/bus.sock"
        for mount, volume in ("/run/shmbus", bus.socket.parent), ("/var/lib/shmbus", bus.data):
            volume.mkdir()
            volume.chmod(0o777)
            step = step.replace(mount, str(volume))
        command = [bus.program("busd"), *bus.command()[1:]]
        done = bus.run(*command, preexec=harness.drop_root)
        harness.expect_failure(done, 1, "writable by other users")

        assert bus.run("sh", "-c", step).returncode == 0
        bus.spawn(command, "busd", preexec=harness.drop_root).wait_for_line("ready in")
        bus.busctl("topic", "create", "t")
