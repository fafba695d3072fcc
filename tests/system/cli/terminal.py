# SPDX-License-Identifier: Apache-2.0
"""On a terminal, busctl shows progress and asks for confirmation before deleting. Otherwise it
does neither."""

import os
import pty
import re
import select
import subprocess
import time

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"

RATE = 2 << 20  # the cleaner's I/O limit, in bytes per second

bus = harness.Bus(settings={**harness.SMALL_SEGMENTS, "log.cleaner.io.max.bytes.per.second": RATE})


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


class Terminal:
    """Runs busctl with a terminal as standard input and standard error, unless they are
    overridden. A shell `script` controls the terminal, and runs the command as "$@"."""

    def __init__(self, *arguments, stdin=None, stderr=None, fault=None, script=None):
        self.end, other = pty.openpty()
        self.shown = b""
        shell = ["setsid", "--ctty", "sh", "-c", script, "sh"] if script else []
        self.popen = subprocess.Popen(
            [*shell, str(BUSCTL), "--socket", str(bus.socket), *map(str, arguments)],
            stdin=other if stdin is None else stdin,
            stdout=subprocess.DEVNULL,
            stderr=other if stderr is None else stderr,
            env=bus.environment(fault=fault),
        )
        os.close(other)

    def until(self, word):
        """Reads until `word` appears in the output."""
        deadline = time.monotonic() + harness.TIMEOUT_S
        while word not in self.shown:
            left = deadline - time.monotonic()
            assert left > 0 and self.read(left), (word, self.shown)

    def read(self, seconds):
        if not select.select([self.end], [], [], seconds)[0]:
            return False
        try:
            data = os.read(self.end, 65536)
        except OSError:  # the other end is closed
            return False
        self.shown += data
        return bool(data)

    def type(self, text):
        os.write(self.end, text)

    def wait(self):
        """Returns the exit code and all output."""
        code = self.popen.wait(harness.TIMEOUT_S)
        while self.read(0):
            pass
        os.close(self.end)
        return code, self.shown


def test_progress_of_produce():
    """The progress of produce is shown, except where it could overwrite what the user types."""
    bus.busctl("topic", "create", "long")
    path = bus.directory / "input.txt"
    path.write_text("record\n")

    # The line appears after one second. The first record waits for two requests, so delay those.
    def start(script):
        fault = "main:send:1+:delay:600"
        return Terminal("produce", "-Xdirect=never", "long", fault=fault, script=script)

    foreground = start(f'"$@" {path}')
    silent = {
        "background": start(f'set -m; "$@" {path} & wait $!'),
        "password prompt": start(f'stty -echo; "$@" {path}'),
        "typing": start('"$@"'),
        "typing into a pipe": start('cat | "$@"'),
    }
    for name in "typing", "typing into a pipe":
        silent[name].type(b"record\n\x04")

    code, shown = foreground.wait()
    assert code == 0 and b"sent 1 records, " in shown and shown.endswith(b"\r\x1b[K"), shown
    for name, terminal in silent.items():
        code, shown = terminal.wait()
        assert code == 0 and b"\x1b[K" not in shown, (name, shown)
    assert bus.busctl("consume", "-e", "long").stdout == "record\n" * 5


def test_progress_of_verify():
    """The progress of log verify is shown.

    Simulates a slow disk by delaying every read."""
    bus.busctl("topic", "create", "large", "-c", "segment.bytes=4m")
    bus.busctl("produce", "large", stdin="a record of some length\n" * 120000)
    path = bus.partition_dir("large") / f"{0:020}.log"
    terminal = Terminal("log", "verify", path, fault="before:pread@.log:1+:delay:400")
    terminal.until(b"%")
    code, shown = terminal.wait()
    assert code == 0 and b"verified " in shown and shown.endswith(b"\r\x1b[K"), shown
    env = bus.environment(fault="before:pread@.log:1+:delay:400")
    done = bus.busctl("log", "verify", path, env=env)
    assert done.stderr == "" and "120000" in done.stdout, done


def test_progress_of_compact():
    """The progress of topic compact is shown while the cleaner is throttled."""
    only_on_request = ("-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1")
    bus.busctl("topic", "create", "slow", *only_on_request)
    bus.busctl("produce", "-k", ":", "slow", stdin=f"key:{'value' * 100}\n" * 9000)
    code, shown = Terminal("topic", "compact", "slow").wait()
    steps = re.findall(rb"compacting, ([\d.]+) of [\d.]+ MiB read", shown)
    assert code == 0 and shown.endswith(b"\r\x1b[K"), shown
    assert len(set(steps)) >= 5 and steps == sorted(steps, key=float), steps


def test_progress_of_file_replay():
    """The progress of a replay of files is shown.

    The replay of two files waits for the records of the second, which are a day younger."""
    stamps = [1_700_000_000_000 + day * 86_400_000 for day in (0, 0, 1, 1, 1)]
    rows = "".join(f'{{"timestamp": {stamp}, "value": "v"}}\n' for stamp in stamps)
    bus.busctl("topic", "create", "recorded", "-c", "retention.ms=-1")
    bus.busctl("produce", "-J", "recorded", stdin=rows)
    bag = bus.directory / "bag"
    bag.mkdir()
    for i, offsets in enumerate(("0:2", "2:5")):
        bus.busctl("export", "-O", bag / f"{i}.mcap", "recorded", "-o", offsets)

    terminal = Terminal("replay", "--file", bag, "--prefix", "again.", "--create")
    terminal.until(b", next in ")
    terminal.popen.terminate()
    code, shown = terminal.wait()
    percent = int(re.findall(rb", (\d+) %, at ", shown)[-1])
    assert code == 1 and 50 <= percent <= 100, shown


def test_confirm_topic_delete():
    """A topic is deleted only after a confirmation."""
    bus.busctl("topic", "create", "asked")

    def names():
        return [row["topic"] for row in bus.json("topic", "list")]

    for reply in (b"n\n", b"\n", b"no\n", b"\x04"):
        terminal = Terminal("topic", "delete", "asked")
        terminal.until(b"asked? [y/N]")
        terminal.type(reply)
        code, shown = terminal.wait()
        assert code == 1 and b"nothing was deleted" in shown and b"--yes" in shown, shown
        assert "asked" in names()
    terminal = Terminal("topic", "delete", "asked")
    terminal.until(b"asked? [y/N]")
    terminal.type(b"y\n")
    assert terminal.wait()[0] == 0 and "asked" not in names()
    bus.busctl("topic", "create", "asked")
    code, shown = Terminal("topic", "delete", "--yes", "asked").wait()
    assert (code, shown) == (0, b"") and "asked" not in names(), shown
    # Without a terminal there is no prompt.
    bus.busctl("topic", "create", "asked")
    done = bus.busctl("topic", "delete", "asked")
    assert done.stderr == "" and "asked" not in names(), done


def test_confirm_records_delete():
    """Records are deleted only after a confirmation."""
    bus.busctl("topic", "create", "shortened")
    bus.busctl("produce", "shortened", stdin="a\nb\nc\n")
    command = ("topic", "delete-records", "shortened", "--before")
    for reply, code, start in ((b"n\n", 1, 0), (b"y\n", 0, 2)):
        terminal = Terminal(*command, "2")
        terminal.until(b"shortened-0: offsets 0 to 1\r\nDelete these records? [y/N]")
        terminal.type(reply)
        assert terminal.wait()[0] == code
        assert bus.json("topic", "offsets", "shortened")[0]["start_offset"] == start
    for arguments in (("2",), ("end", "--dry-run"), ("end", "--yes")):
        assert Terminal(*command, *arguments).wait() == (0, b""), arguments


def test_confirm_group_delete():
    """Groups and their offsets are deleted only after a confirmation."""
    bus.busctl("topic", "create", "read")
    bus.busctl("group", "reset", "--execute", "reader", "read", "--to", "end")

    def groups():
        return [row["group"] for row in bus.json("group", "list")]

    for arguments, question in (
        (
            ("group", "delete-offsets", "reader", "read"),
            b"offsets of group reader for read-0? [y/N]",
        ),
        (("group", "delete", "reader"), b"committed offsets: reader? [y/N]"),
    ):
        terminal = Terminal(*arguments)
        terminal.until(question)
        terminal.type(b"n\n")
        code, shown = terminal.wait()
        assert code == 1 and b"nothing was deleted" in shown and b"--yes" in shown, shown
        assert "reader" in groups()
        terminal = Terminal(*arguments)
        terminal.until(question)
        terminal.type(b"y\n")
        assert terminal.wait()[0] == 0 and "reader" not in groups()
        bus.busctl("group", "reset", "--execute", "reader", "read", "--to", "end")
        code, shown = Terminal(*arguments, "--yes").wait()
        assert (code, shown) == (0, b"") and "reader" not in groups(), shown
        bus.busctl("group", "reset", "--execute", "reader", "read", "--to", "end")


def test_confirm_acl_remove():
    """ACLs are removed only after a confirmation."""
    bus.busctl("acl", "add", "-x", "anna", "-t", "guarded", "-o", "read")
    acls = bus.json("acl", "list")
    assert acls

    for reply, code, left in ((b"n\n", 1, acls), (b"y\n", 0, [])):
        terminal = Terminal("acl", "rm", "--open", "anna")
        terminal.until(b"Remove all matching ACLs? [y/N]")
        terminal.type(reply)
        assert terminal.wait()[0] == code and bus.json("acl", "list") == left, terminal.shown


def test_password_prompt():
    """A password is entered twice, and never shown."""
    for again, expected, words in (
        (b"another secret\n", 1, b"do not match"),
        (b"\x03\n", 1, b"interrupted"),
        (b"a long secret\n", 0, b""),
    ):
        terminal = Terminal("user", "add", "anna", script='exec "$@"')
        terminal.until(b"New password: ")
        terminal.type(b"a long secret\n")
        terminal.until(b"Retype new password: ")
        terminal.type(again)

        code, shown = terminal.wait()
        assert code == expected and words in shown and b"secret" not in shown, shown
        assert bool(bus.json("user", "list")) == (code == 0)


def test_reset_previews_first():
    """group reset shows a preview first."""
    bus.busctl("topic", "create", "moved")
    bus.busctl("produce", "moved", stdin="a\nb\nc\n")
    bus.busctl("group", "reset", "--execute", "mover", "moved", "--to", "end")

    def committed():
        (one,) = bus.json("group", "describe", "mover")
        return one["partitions"][0]["committed"]

    assert committed() == 3
    code, shown = Terminal("group", "reset", "mover", "--to", "beginning").wait()
    assert code == 0 and b"nothing was changed (use --execute" in shown and committed() == 3, shown
    # As with "2>&1 | less", and under xargs.
    for redirection in ({"stderr": subprocess.DEVNULL}, {"stdin": subprocess.DEVNULL}):
        code, _ = Terminal("group", "reset", "mover", "--to", "beginning", **redirection).wait()
        assert code == 0 and committed() == 3, redirection
    code, shown = Terminal("group", "reset", "mover", "--to", "beginning", "--dry-run").wait()
    assert (code, shown) == (0, b"") and committed() == 3, shown
    code, shown = Terminal("group", "reset", "mover", "--to", "beginning", "--execute").wait()
    assert (code, shown) == (0, b"") and committed() == 0, shown


def test_shutdown():
    """busd shuts down cleanly."""
    assert bus.stop() == 0
