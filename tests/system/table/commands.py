# SPDX-License-Identifier: Apache-2.0
"""Tests busctl table. rules.py tests the tables themselves."""

import re
import signal

import harness
import pytest
from harness import expect_failure

BUSCTL = harness.BUILD / "tools/busctl/busctl"


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, "num.partitions": 2}) as shared:
        shared.start()
        yield shared


def table(bus, *arguments, **options):
    return bus.busctl("table", *arguments, **options).stdout


def test_create(bus):
    """table create declares a table, and rejects a topic that cannot be one."""
    assert "90s" in bus.busctl("table", "create", "--ttl", "10", "presence", check=False).stderr
    assert table(bus, "create", "--ttl", "10s", "presence") == "table presence: created\n"
    assert table(bus, "create", "--ttl", "10s", "presence") == "table presence: exists\n"
    assert len(bus.partitions("presence")) == 1

    for options, warning in [
        (["--ttl", "5s"], "exists with a ttl of 10000 ms: .* alter --ttl 5000ms"),
        (["--ttl", "10s", "-c", "segment.ms=1h"], "is not as declared, and keeps segment.ms="),
    ]:
        assert re.search(warning, bus.busctl("table", "create", *options, "presence").stderr)

    bus.busctl("topic", "create", "stream", "-p", 1)
    bus.busctl("topic", "create", "wide", "-c", "cleanup.policy=compact")
    bus.busctl("queue", "create", "jobs", "-p", 1)
    for arguments, text in [
        (["jobs"], "it has the jobs of queue jobs: use another name"),
        (["presence"], "table alter --ttl none presence"),
        (["stream"], "topic alter stream -c cleanup.policy=compact"),
        (["wide"], "it has 2 partitions"),
        (["new", "-c", "retention.ms=1000"], "follows from the table's ttl"),
    ]:
        expect_failure(bus.busctl("table", "create", *arguments, check=False), 1, text)


def test_entries(bus):
    """put, get, list and delete work on text, on standard input and with JSON."""
    table(bus, "create", "robots")
    assert table(bus, "put", "robots", "leg", "moving") == ""
    table(bus, "put", "robots", "arm", stdin="two\nlines\n")
    table(bus, "put", "robots", "empty", stdin="")

    assert table(bus, "get", "robots", "leg") == "moving\n"
    assert table(bus, "get", "-f", "%s", "robots", "arm") == "two\nlines\n"
    assert table(bus, "list", "-f", "%k %S\\n", "robots") == "arm 10\nempty 0\nleg 6\n"

    table(bus, "delete", "robots", "arm", "unknown")
    assert table(bus, "list", "robots") == "empty\t\nleg\tmoving\n"
    rows = bus.json("table", "list", "robots")
    assert [(row["key"], row["value"]) for row in rows] == [("empty", ""), ("leg", "moving")]


def test_errors(bus):
    """A missing key or table is a failure, and a missing argument a usage error."""
    table(bus, "create", "errors")
    bus.busctl("topic", "create", "plain", "-p", 1)
    for arguments, code, text in [
        (["get", "errors", "arm"], 1, "table errors has no key 'arm'"),
        (["list", "missing"], 1, "table create missing"),
        (["put", "errors", "", "value"], 1, "the key is empty"),
        (["put", "missing", "arm", "idle"], 1, "table create missing"),
        (["delete", "plain", "arm"], 1, "is not a table"),
        (["delete", "errors"], 2, "key"),
        (["watch"], 2, "table name"),
        (["list"], 2, "topic list"),
        (["put", "errors", "n", "-5"], 2, "put -- before a negative number"),
        (["create", "--ttl", "10", "errors"], 2, "expected 500ms"),
        (["create", "--ttl", "10s", "errors"], 1, "table alter --ttl 10000ms errors"),
        (["alter", "errors"], 2, "specify --ttl"),
        (["alter", "--ttl", "1h", "plain"], 1, "is not a table"),
    ]:
        expect_failure(bus.busctl("table", *arguments, check=False), code, text)


def test_writes_load_nothing(bus):
    """put and delete work on a table that is too large to be read."""
    limit = "-X", "table.max.bytes=1m"
    table(bus, "create", "large")
    for key in "abc":
        table(bus, "put", *limit, "large", key, stdin="x" * 700_000)
    expect_failure(bus.busctl("table", "list", *limit, "large", check=False), 1, "table.max.bytes")

    table(bus, "delete", *limit, "large", "a", "b")
    bus.busctl("topic", "compact", "large")
    assert table(bus, "list", *limit, "-f", "%k", "large") == "c"


def test_one_key_is_loaded(bus):
    """get, add and the conditional writes keep only their key, so any table fits."""
    table(bus, "create", "huge")
    others = "".join(f"k{i}:{i}\n" for i in range(1000))
    bus.busctl("produce", "-Z", "-k", ":", "huge", stdin=f"k:1\ngone:1\n{others}k:2\ngone:\n")

    def run(command, *arguments):
        limit = "-X", "table.max.bytes=10000"
        return bus.busctl("table", command, *limit, "huge", *arguments, check=False)

    expect_failure(run("list"), 1, "table.max.bytes")
    expect_failure(run("get", "gone"), 1, "has no key")
    expect_failure(run("get", ""), 1, "the key is empty")
    assert run("get", "k").stdout == "2\n"
    assert run("add", "k", 5).stdout == "7\n"
    expect_failure(run("put", "--if-absent", "k", "8"), 4, "exists")
    assert run("put", "--if-value", "7", "k", "8").returncode == 0
    assert run("delete", "--if-value", "8", "k").returncode == 0
    expect_failure(run("get", "k"), 1, "has no key")


def test_default_size_limit():
    """A table with a ttl does not inherit log.retention.bytes, but similar topics do."""
    with harness.Bus(settings={"log.retention.bytes": 1234567}) as own:
        own.start()
        for name in "devices", "grown":
            table(own, "create", "--ttl", "30d", name)
        own.busctl("topic", "create", "changelog", "-c", "cleanup.policy=compact,delete")
        own.kill()
        own.start()

        lines = "".join(f"{key}:{'x' * 100_000}\n" for key in range(50))
        table(own, "put", "grown", "0", "opens the log")
        own.busctl("topic", "alter", "grown", "-p", 2)
        for name in "devices", "grown", "changelog":
            own.busctl("produce", "-p", 0, "-k", ":", name, stdin=lines)
        for name in "grown", "changelog":
            harness.until(lambda: own.partitions(name)[0]["start_offset"] > 0, "retention")

        assert table(own, "list", "-f", ".", "devices") == "." * 50
        assert "1234567" not in own.busctl("--json", "topic", "describe", "-a", "devices").stdout


def test_watch(bus):
    """watch prints the entries and then each change, until a signal or the end of its pipe."""
    table(bus, "create", "watched")
    table(bus, "put", "watched", "a", "1")
    command = [BUSCTL, "--socket", bus.socket, "table", "watch", "watched"]
    watcher = bus.spawn(command, "watcher")

    watcher.wait_for_line("^a\t1$")
    table(bus, "put", "watched", "b", "")
    table(bus, "delete", "watched", "a")
    watcher.wait_for_line("^a$")
    watcher.signal(signal.SIGINT)
    assert watcher.wait() == 0 and watcher.lines() == ["a\t1", "b\t", "a"], watcher.tail()

    done = bus.run("bash", "-c", 'set -o pipefail; "$@" | head -n 1', "bash", *command)
    assert (done.returncode, done.stdout, done.stderr) == (0, "b\t\n", ""), done


def test_completion(bus):
    """The commands and the names of tables are completed."""
    table(bus, "create", "completed")
    assert bus.run(BUSCTL, "__complete", "table", "w").stdout == "watch\n"
    words = "--socket", bus.socket, "table", "get", "compl"
    assert bus.run(BUSCTL, "__complete", *words).stdout == "completed\n"
