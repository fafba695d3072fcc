# SPDX-License-Identifier: Apache-2.0
"""Tests that busd and libbus refuse paths that another user controls."""

import os
import pathlib
import socket

import harness
import tap

OTHER = harness.NOBODY - 1


def give_away(path):
    if os.geteuid() != 0:
        raise tap.Skip("changing the owner requires root")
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


def refused(prepare):
    with harness.Bus() as bus:
        prepare(bus.directory)
        bad = bus.directory / "bad"
        (bad / "file").touch()
        tls = "--set", "listeners=SSL://127.0.0.1:0", "--set"
        for code, *arguments in (
            (1, "--data", bad),
            (1, "--data", bad / "new/data"),
            (1, "--socket", bad / "bus.sock"),
            (78, "--config", bad / "file"),
            (78, *tls, f"ssl.certificate.location={bad}/file"),
            (78, *tls, f"ssl.key.location={bad}/file"),
        ):
            done = bus.run(*bus.command(*arguments), seconds=20)
            harness.expect_failure(done, code, str(bad), "choose another path")
        assert os.listdir(bad) == ["file"]


def planted_link():
    """The data directory is private now, but its previous owner has left a link in it."""
    with harness.Bus() as bus:
        bus.data.mkdir(0o700)
        (bus.data / "lock").symlink_to(bus.directory / "victim")
        give_away(bus.data / "lock")
        harness.expect_failure(bus.run(*bus.command(), seconds=20), 1, f"{bus.data}/lock")
        assert not (bus.directory / "victim").exists()


def new_tmpfs():
    """A directory with the default mode of a tmpfs is accepted only while it is empty."""
    with harness.Bus() as bus:
        bus.data.mkdir()
        bus.data.chmod(0o1777)
        (bus.data / "file").touch()
        harness.expect_failure(bus.run(*bus.command(), seconds=20), 1, "writable by other users")
        assert bus.data.stat().st_mode & 0o7777 == 0o1777
        (bus.data / "file").unlink()
        bus.start()
        assert bus.data.stat().st_mode & 0o7777 == 0o700


def own_links():
    with harness.Bus() as bus:
        (bus.directory / "real").mkdir()
        bus.data.symlink_to("./real/../real/")
        bus.start("--config", "/dev/null")
        assert (bus.directory / "real/format").exists()


def impostor():
    """Another user listens in /tmp/shmbus-UID. The client sends it nothing."""
    if os.geteuid() != 0:
        raise tap.Skip("acting as another user requires root")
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


for case in (
    foreign_directory,
    writable_directory,
    group_writable_directory,
    foreign_link,
    own_link_to_foreign_directory,
):
    tap.run(f"refused: {case.__name__.replace('_', ' ')}", refused, case)
tap.run("refused: a link in the data directory", planted_link)
tap.run("an empty tmpfs is made private", new_tmpfs)
tap.run("the user's own links are followed", own_links)
tap.run("libbus refuses an impostor's socket", impostor)
tap.done()
