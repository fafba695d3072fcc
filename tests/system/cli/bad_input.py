# SPDX-License-Identifier: Apache-2.0
"""Invalid input and failures. Each case must report the problem and a hint, exit with the right
code, and leave busd and the records intact. See also disk_full.py and corruption.py."""

import contextlib
import os
import re
import socket
import struct

import harness
import kafka_wire
import pytest

FAILURE, USAGE, CONFIGURATION = 1, 2, 78
NAME_MAX = 249
HELP = "--help"

bus = harness.Bus()


def expect_failure(done, code, *words):
    """Asserts the exit code, and that the last line of standard error contains all `words`."""
    text = done.stderr.strip().split("\n")[-1]
    missing = [word for word in words if str(word) not in text]
    assert done.returncode == code and not missing, (code, missing, done)


def expect_error(arguments, code, *words, **options):
    done = bus.busctl(*arguments, check=False, **options)
    expect_failure(done, code, *words)
    assert done.stdout == "", done


def topics():
    return {row["topic"]: row["partitions"] for row in bus.json("topic", "list")}


def values(topic):
    return [row["value"] for row in bus.json("consume", "-e", topic)]


def create(topic, *arguments):
    bus.busctl("topic", "create", topic, *arguments)
    return topic


@pytest.fixture(scope="module", autouse=True)
def stopped_bus():
    with bus:
        bus.settings.update(harness.SMALL_SEGMENTS)
        yield


@pytest.fixture(scope="module")
def running_bus(stopped_bus):
    bus.start()
    create("kept")
    bus.busctl("produce", "kept", stdin="first\n")


@pytest.fixture
def health_check(running_bus):
    """Checks after a case that the same busd still runs and has lost no records."""
    busd, before = bus.busd.pid, values("kept")
    yield

    assert bus.busd.alive() and bus.busd.pid == busd, bus.busd.tail()
    bus.busctl("produce", "kept", stdin="another\n")
    assert values("kept") == before + ["another"], values("kept")


# ---- the socket ---------------------------------------------------------------------------------


def test_no_daemon():
    """busd is not running."""
    for arguments in (["topic", "list"], ["produce", "t"], ["consume", "-e", "t"], ["status"]):
        expect_error(arguments, FAILURE, bus.socket, "not listening", "start busd", "--socket")
    bus.socket.write_text("no socket")
    expect_error(["status"], FAILURE, bus.socket, "not listening", "start busd", "--socket")
    bus.socket.unlink()
    long = bus.directory / ("s" * 108)
    expect_failure(bus.run(bus.program("busctl"), "--socket", long, "status"), FAILURE, long, "107")
    expect_failure(
        bus.run(bus.program("busctl"), "--socket", "", "status"), USAGE, "--socket", "empty", HELP
    )


@pytest.mark.usefixtures("health_check")
def test_without_permission():
    """No permission for the socket.

    Access is denied by the socket's group, by its owner, or by its directory."""

    def attempt(*words):
        done = bus.run(
            bus.program("busctl"),
            "--socket",
            bus.socket,
            "topic",
            "list",
            preexec=harness.drop_root,
        )
        expect_failure(done, FAILURE, bus.socket, "no permission", *words)

    bus.program("busctl")
    for mode, words in ((0o060, ("group", "usermod")), (0o000, ("owner", "socket.mode"))):
        os.chmod(bus.socket, mode)
        try:
            attempt(*words)
        finally:
            os.chmod(bus.socket, 0o666)
    with inaccessible_directory() as directory:
        done = bus.run(
            bus.program("busctl"),
            "--socket",
            directory / "in/bus.sock",
            "status",
            preexec=harness.drop_root,
        )
        expect_failure(
            done,
            FAILURE,
            f"directory {directory} (owner uid {os.geteuid()}) is not accessible",
            "socket.path",
        )


@contextlib.contextmanager
def inaccessible_directory():
    """Yields a directory that only root can enter."""
    directory = bus.directory / "closed"
    directory.mkdir()
    directory.chmod(0)
    try:
        yield directory
    finally:
        directory.rmdir()


class RawConnection:
    """A connection for sending arbitrary bytes."""

    def __init__(self):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(harness.TIMEOUT_S)
        self.socket.connect(str(bus.socket))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def send(self, data):
        try:
            self.socket.sendall(data)
        except (BrokenPipeError, ConnectionResetError):
            pass  # busd closed the connection before all data was sent

    def receive(self, size):
        data = b""
        while len(data) < size:
            try:
                more = self.socket.recv(size - len(data))
            except ConnectionResetError:
                more = b""
            if not more:
                break
            data += more
        return data

    def request(self, key, body, version=0):
        """Sends a request with a flexible header. Returns the response, or None if disconnected."""
        header = struct.pack(">hhih", key, version, 7, 3) + b"raw\0"
        frame = header + body
        self.send(struct.pack(">i", len(frame)) + frame)
        size = self.receive(4)
        return self.receive(struct.unpack(">i", size)[0]) if len(size) == 4 else None


def attach(topic, layout):
    """Sends an AttachPartition request. Returns the error code and message."""
    with RawConnection() as raw:
        response = raw.request(1000, kafka_wire.attach(topic, 1, layout))
    # The response: correlation id, no tagged fields, error code, compact string.
    correlation, tags, code = struct.unpack_from(">ibh", response)
    assert (correlation, tags) == (7, 0), response
    length = response[7] & 0x7F
    text = response[8 + (response[7] >> 7) :]
    if response[7] & 0x80:
        length += response[8] << 7
    return code, text[: max(length - 1, 0)].decode()


@pytest.mark.usefixtures("health_check")
def test_layout_mismatch():
    """A client with a different shared-memory layout."""
    code, text = attach("kept", 1)
    assert (code, text) == (0, ""), (code, text)
    for version in (99, 2, 0, -1, 2**31 - 1):
        code, text = attach("kept", version)
        assert code != 0, version
        for word in (f"client uses version {version} ", "busd uses 1", "same shmbus version"):
            assert word in text, (word, text)


@pytest.mark.usefixtures("health_check")
def test_garbage():
    """Garbage on the socket.

    busd logs and closes each connection that sends garbage, and keeps serving the others."""
    other = RawConnection()
    frames = {
        "not a frame": b"GET / HTTP/1.1\r\nHost: bus\r\n\r\n",
        "a negative size": struct.pack(">i", -1),
        "the largest size": struct.pack(">i", 2**31 - 1),
        "a size above the limit": struct.pack(">i", 104857601),
        "nothing": struct.pack(">i", 0),
        "less than a header": struct.pack(">i", 3) + b"abc",
        "an unknown request": struct.pack(">ihhih", 11, 32000, 0, 1, 1) + b"x",
        "a truncated body": struct.pack(">ihhih", 12, 1000, 0, 1, 1) + b"x\0",
        "a malformed body": struct.pack(">ihhih", 42, 1000, 0, 1, 1) + b"x\0" + b"\xff" * 30,
        "an unsupported version": struct.pack(">ihhih", 11, 1000, 99, 1, 1) + b"x",
    }
    for what, frame in frames.items():
        with RawConnection() as raw:
            raw.send(frame)
            rest = raw.receive(1 << 20)
            assert len(rest) < 1000, (what, rest[:100])
    with other:
        body = kafka_wire.attach("kept", 1)
        assert other.request(1000, body), "an unrelated connection was closed too"
    bus.busd.wait_for_line(r"closing connection: frame of \d+ bytes exceeds the limit of 67108864")


@pytest.mark.usefixtures("health_check")
def test_partial_frames():
    """Partial frames on the socket.

    Clients that announce a large frame but send little use no memory and block no other
    client."""
    connections = [RawConnection() for _ in range(50)]
    for raw in connections:
        raw.send(struct.pack(">i", 67108864) + b"x")
    create("meanwhile")
    for raw in connections:
        raw.socket.close()


# ---- topics -------------------------------------------------------------------------------------


@pytest.mark.usefixtures("health_check")
def test_unknown_topic():
    """An unknown topic."""
    before = topics()
    for arguments in (
        ["produce", "nope"],
        ["consume", "-e", "nope"],
        ["topic", "describe", "nope"],
    ):
        expect_error(arguments, FAILURE, "nope", "busctl topic create nope")
    expect_error(["topic", "alter", "nope", "-p", "3"], FAILURE, "nope", "busctl topic list")
    expect_error(["topic", "delete", "nope"], FAILURE, "nope", "busctl topic list")
    expect_error(["config", "list", "--topic", "nope"], FAILURE, "nope", "busctl topic list")
    done = bus.busctl("produce", "-X", "direct=never", "nope", stdin="lost?\n", check=False)
    expect_failure(done, FAILURE, "nope", "create")
    assert topics() == before, "a topic was created implicitly"


@pytest.mark.usefixtures("health_check")
def test_topic_names():
    """Invalid topic names."""
    before = topics()
    for name, *words in (
        ["", "name is empty", "letters"],
        [".", '"."', "another name"],
        ["..", '".."', "another name"],
        ["a b", '"a b"', "use only letters"],
        ["a/b", '"a/b"', "use only letters"],
        ["../../etc", '"../../etc"', "use only letters"],
        ["a:b", '"a:b"', "use only letters"],
        ["grün", '"grün"', "use only letters"],
        ["a\nb", "use only letters"],
        ["n" * (NAME_MAX + 1), "nnn", "250", "at most 249"],
        ["n" * 5000, "nnn", "5000", "at most 249"],
        ["n" * (NAME_MAX - 1) + "!", "nnn", "use only letters"],
    ):
        expect_error(["topic", "create", "--", name], FAILURE, *words)
    assert topics() == before
    longest = create("n" * NAME_MAX)
    expect_error(["topic", "create", longest], FAILURE, longest, "already exists", "another name")
    bus.busctl("produce", longest, stdin="long\n")
    assert values(longest) == ["long"]
    create("every.kind_of-Character09")
    expect_error(
        ["topic", "create", "every_kind.of-Character09"], FAILURE, "every.kind_of", "another name"
    )
    bus.busctl("topic", "delete", longest)


@pytest.mark.usefixtures("health_check")
def test_topic_exists():
    """A topic that already exists."""
    expect_error(["topic", "create", "kept"], FAILURE, "kept", "already exists", "another name")
    differs = "kept", "already exists with access.read=* instead of self", "or alter it"
    declared = "--if-not-exists", "-p", "9", "-c", "access.read=self"
    expect_error(["topic", "create", "kept", *declared], FAILURE, *differs)
    assert topics()["kept"] == 1
    done = bus.busctl("topic", "create", "beside1", "kept", "beside2", check=False)
    expect_failure(done, FAILURE, "kept", "already exists")
    assert done.stdout == "topic beside1: created\ntopic beside2: created\n", done
    assert {"beside1", "beside2"} <= set(topics()), "the other topics must be created"


@pytest.mark.usefixtures("health_check")
def test_partitions():
    """Invalid partition counts."""
    before = topics()
    for count in ("0", "-5", "10001", "99999999999", "9" * 30, "many", "1.5", "", "0x10"):
        expect_error(
            ["topic", "create", "p", "-p", count], USAGE, f"-p '{count}':", "1 to 10000", HELP
        )
        expect_error(
            ["topic", "alter", "kept", "-p", count], USAGE, f"-p '{count}':", "1 to 10000", HELP
        )
    expect_error(
        ["topic", "alter", "kept", "-p", "1"], FAILURE, "kept", "1 was requested", "only increase"
    )
    assert topics() == before


@pytest.mark.usefixtures("health_check")
def test_configuration():
    """Invalid topic and client settings."""
    before = topics()
    for setting, words in (
        ("retention.mss=1", ("retention.mss", "did you mean retention.ms")),
        ("share.delivery.count.limit=3", ("config set --group QUEUE",)),
        ("utter.nonsense=1", ("utter.nonsense", "config list")),
        ("segment.bytes=1", ("segment.bytes=1", "65536 to 2147483647")),
        ("segment.bytes=" + "9" * 25, ("segment.bytes", "65536 to 2147483647")),
        ("segment.bytes=big", ("segment.bytes=big", "1m")),
        ("retention.ms=-2", ("retention.ms=-2", "-1 to")),
        ("retention.ms=", ("retention.ms=", "-1 to")),
        ("cleanup.policy=burn", ("burn", "delete", "compact")),
        ("message.timestamp.type=Never", ("Never", "CreateTime")),
    ):
        expect_error(["topic", "create", "c", "-c", setting], FAILURE, "topic c", *words)
        expect_error(["topic", "alter", "kept", "-c", setting], FAILURE, "topic kept", *words)
    expect_error(["topic", "create", "c", "--memory", "9t"], FAILURE, "/dev/shm has only")
    expect_error(["produce", "kept", "hello"], FAILURE, "cannot open hello", "echo TEXT |")
    expect_error(["topic", "create", "c", "-c", "novalue"], USAGE, "novalue", "name=value", HELP)
    assert topics() == before
    assert bus.json("topic", "describe", "kept")[0]["settings"] == []
    expect_error(
        ["produce", "-X", "lingerms=1", "kept"], USAGE, "lingerms", "did you mean 'linger.ms'"
    )
    expect_error(
        ["produce", "-X", "utter.nonsense=1", "kept"], USAGE, "utter.nonsense", "config list"
    )
    expect_error(["produce", "-X", "batch.size=1", "kept"], USAGE, "batch.size", "128", HELP)
    expect_error(["produce", "--acks", "2", "kept"], USAGE, "acks", "0|1|all", HELP)
    expect_error(["produce", "--linger", "-2", "kept"], USAGE, "linger.ms", "-1..900000", HELP)
    expect_error(
        ["produce", "--compression", "rar", "kept"], USAGE, "compression.type", "zstd", HELP
    )
    expect_error(
        ["consume", "-X", "isolation.level=none", "-e", "kept"],
        USAGE,
        "isolation.level",
        "read_durable",
    )


@pytest.mark.usefixtures("health_check")
def test_busd_configuration():
    """Invalid busd settings."""
    for setting, *words in (
        ["flush.interval.m=50", "flush.interval.m", "did you mean flush.interval.ms"],
        ["nothing.like.it=50", "nothing.like.it", "config list"],
        ["flush.interval.ms=1", "flush.interval.ms=1", "10 to 3600000"],
        ["max.connections=0", "max.connections=0", "1 to 100000"],
        ["log.level=loud", "loud", "warning"],
    ):
        data = bus.directory / "never"
        command = [
            harness.BUILD / "busd/busd",
            "--data",
            data,
            "--socket",
            bus.directory / "never.sock",
        ]
        expect_failure(bus.run(*command, "--set", setting), CONFIGURATION, *words)
        assert not data.exists(), "busd created the data directory before validating its settings"


@pytest.mark.usefixtures("health_check")
def test_unusable_data_directory():
    """A data directory that cannot be created.

    The system error precedes the hint."""
    command = [harness.BUILD / "busd/busd", "--socket", bus.directory / "never.sock", "--data"]
    expect_failure(
        bus.run(*command, "/proc/nowhere"),
        FAILURE,
        "/proc/nowhere: No such file or directory: create it",
    )


@pytest.mark.usefixtures("health_check")
def test_unreadable_log():
    """An unreadable log."""
    with inaccessible_directory() as directory:
        done = bus.run(bus.program("busctl"), "log", "verify", directory, preexec=harness.drop_root)
        expect_failure(done, FAILURE, directory, "Permission denied", f"uid {os.geteuid()}", "root")


# ---- records ------------------------------------------------------------------------------------


@pytest.mark.usefixtures("health_check")
def test_large_record():
    """A record that is too large."""
    create("small", "-c", "max.message.bytes=1000")
    large = "x" * 5000
    for extra in ([], ["-X", "direct=never"], ["--acks", "1"]):
        before = values("small")
        done = bus.busctl("produce", *extra, "small", stdin=f"first\n{large}\nthird\n", check=False)
        expect_failure(
            done, FAILURE, "record 2", "small-0", "1000", "raise the topic's max.message.bytes"
        )
        assert values("small") == before + ["first"], values("small")
    bus.busctl("topic", "alter", "small", "-c", "max.message.bytes=10000")
    bus.busctl("produce", "small", stdin=large + "\n")
    assert values("small")[-1] == large, "following the hint did not help"


@pytest.mark.usefixtures("health_check")
def test_missing_key():
    """A line without a key."""
    create("keys")
    lines = "a:1\nno key\nb:2\nnone either\n"
    done = bus.busctl("produce", "-k", ":", "keys", stdin=lines)
    expect_failure(done, 0, "2 records", "record 2", "':'", "--strict")
    summary = bus.json("produce", "-k", ":", "keys", stdin=lines)
    assert summary == [{"records": 4, "without_key": 2, "done": True}], summary
    assert values("keys") == ["1", "no key", "2", "none either"] * 2
    done = bus.busctl("produce", "--strict", "-k", ":", "keys", stdin=lines, check=False)
    expect_failure(done, FAILURE, "record 2", "':'", "--strict")
    assert values("keys")[8:] == ["1"], "only the records before the error must be sent"


@pytest.mark.usefixtures("health_check")
def test_offsets():
    """Nonexistent offsets and partitions.

    busctl starts only at the requested offset, because auto.offset.reset is none."""
    create("offsets")
    bus.busctl("produce", "offsets", stdin="a\nb\n")
    for extra in ([], ["-X", "auto.offset.reset=none"]):
        expect_error(
            ["consume", "-e", "-o", "999999", *extra, "offsets"],
            *(FAILURE, "offsets-0", "0 to 2", "999999", "start at an offset"),
        )
    assert bus.json("consume", "-e", "-o", "2", "offsets") == [], "the end offset must be in range"
    expect_error(
        ["consume", "-e", "-p", "7", "offsets"], FAILURE, "partition 7", "only partition 0"
    )
    done = bus.busctl("produce", "-p", "7", "offsets", stdin="x\n", check=False)
    expect_failure(done, FAILURE, "offsets", "7")
    assert values("offsets") == ["a", "b"]


@pytest.mark.usefixtures("health_check")
def test_tokens_and_times():
    """Invalid format tokens, times and start offsets."""
    for argument in ("%q", "abc%", "%1"):
        expect_error(
            ["consume", "-e", "-f", argument, "kept"],
            USAGE,
            "-f",
            argument[-2:].lstrip("c"),
            "%t %p %o",
            HELP,
        )
    expect_error(["consume", "-e", "-f", r"\q", "kept"], USAGE, "-f", r"\q", HELP)
    for argument in ("@yesterday", "@-1x", "@2026-13-01", "@", "@25:00", "@" + "9" * 30):
        expect_error(
            ["consume", "-e", "-o", argument, "kept"],
            USAGE,
            "-o",
            f"'{argument[1:]}'",
            "expected",
            HELP,
        )
    for argument in ("first", "1x", "", "9" * 30, "--3", "1.5"):
        expect_error(
            ["consume", "-e", "-o", argument, "kept"],
            USAGE,
            "-o",
            f"'{argument}'",
            "expected",
            HELP,
        )


# ---- the data directory -------------------------------------------------------------------------


@pytest.mark.usefixtures("running_bus")
def test_newer_format():
    """A data directory in a newer format.

    busd does not touch a data directory in a newer format, so no data is lost."""
    before = values("kept")
    assert bus.stop() == 0, bus.busd.tail()
    path = bus.data / "format"
    text = path.read_text()
    number = int(re.search(r"\d+", text).group())
    path.write_text(text.replace(str(number), str(number + 7), 1))
    listing = sorted(str(p) for p in bus.data.rglob("*"))
    expect_failure(bus.run(*bus.command()), FAILURE, bus.data, number + 7, "upgrade busd")
    assert sorted(str(p) for p in bus.data.rglob("*")) == listing, "busd created or removed a file"
    path.write_text(text)
    bus.start()
    assert values("kept") == before


@pytest.mark.usefixtures("running_bus")
def test_restart():
    """busd stops and starts again."""
    bus.expect_restart()
