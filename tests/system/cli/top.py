# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl top` in batch mode and, through a terminal emulator, in interactive mode."""

import fcntl
import json
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
import time

import harness
import pytest
from group_member import Member

try:
    import pyte
except ImportError:
    pyte = None

pytestmark = pytest.mark.needs("python3-pyte", found=pyte)

BUSCTL = harness.BUILD / "tools/busctl/busctl"

bus = harness.Bus(settings=harness.SMALL_SEGMENTS)


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


class Top:
    """Runs `busctl top` on its own pseudo-terminal."""

    def __init__(self, *arguments, width=100, height=24, term="vt100"):
        self.end, other = pty.openpty()
        self.screen = pyte.Screen(width, height)
        self.terminal = pyte.ByteStream(self.screen)
        self.shown = b""
        fcntl.ioctl(other, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))
        self.before = termios.tcgetattr(other)
        env = bus.environment(extra={"TERM": term})
        for name in ("LINES", "COLUMNS"):
            env.pop(name, None)
        self.popen = subprocess.Popen(
            [str(BUSCTL), "--socket", str(bus.socket), "top", *map(str, arguments)],
            stdin=other,
            stdout=other,
            stderr=other,
            env=env,
            start_new_session=True,
        )
        self.other = other

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.popen.poll() is None:
            self.popen.kill()
        self.popen.wait()
        os.close(self.end)
        os.close(self.other)

    def read(self, seconds):
        if select.select([self.end], [], [], seconds)[0]:
            data = os.read(self.end, 65536)
            self.shown += data
            self.terminal.feed(data)

    def text(self):
        return "\n".join(row.rstrip() for row in self.screen.display)

    def until(self, *patterns):
        """Waits until the screen matches all patterns. Returns the screen's text."""
        deadline = time.monotonic() + harness.TIMEOUT_S
        while not all(re.search(pattern, self.text(), re.M) for pattern in patterns):
            assert time.monotonic() < deadline, (patterns, self.text())
            assert self.popen.poll() is None, self.shown
            self.read(0.2)
        return self.text()

    def type(self, text):
        os.write(self.end, text)

    def resize(self, width, height):
        self.screen.resize(lines=height, columns=width)
        fcntl.ioctl(self.other, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))
        self.popen.send_signal(signal.SIGWINCH)

    def wait(self):
        """Returns the exit code, after checking that the terminal settings were restored."""
        deadline = time.monotonic() + harness.TIMEOUT_S
        while self.popen.poll() is None:
            assert time.monotonic() < deadline, self.text()
            self.read(0.1)
        self.read(0)
        assert termios.tcgetattr(self.other) == self.before
        return self.popen.returncode


def frames(*arguments):
    return bus.json("top", "-b", *arguments)


def row(frame, topic):
    return [row for row in frame["topics"] if row["topic"] == topic][0]


@pytest.mark.step
def test_create_test_data():
    """Two topics and a group with a lag of 30 are created."""
    bus.busctl("topic", "create", "logs", "-p", "3")
    bus.busctl("topic", "create", "orders")
    bus.busctl("produce", "-p", "0", "orders", stdin="a record of some length\n" * 100)
    bus.busctl("group", "reset", "billing", "orders", "--to", "offset 70", "--execute")


@pytest.mark.step
def test_batch():
    """Batch mode prints the values of a frame, as JSON and as text."""
    frame = frames("-n", "1", "-d", "0.2")[0]
    orders = row(frame, "orders")
    assert orders["partitions"] == 1 and orders["records"] == 100, orders
    assert row(frame, "logs")["records"] == 0 and row(frame, "logs")["partitions"] == 3, frame
    size = sum(path.stat().st_size for path in bus.partition_dir("orders").glob("0*.log"))
    assert 100 * len("a record of some length") < orders["bytes"] <= size, (orders, size)
    assert orders["records_per_s"] == 0 and orders["bytes_per_s"] == 0, orders
    assert frame["away"] is False and frame["connections"] >= 1, frame
    assert 100_000 < frame["memory_bytes"] < 1 << 30 and frame["disk_bytes_free"] > 0, frame
    assert frame["lag"] == 30 and frame["bytes"] >= orders["bytes"], frame
    group = frame["groups"][0]
    expected = {"group": "billing", "state": "Empty", "members": 0, "partitions": 1, "lag": 30}
    assert group.items() >= expected.items(), group
    text = bus.busctl("top", "-b", "-n", "2", "-d", "0.1").stdout
    assert text.count("TOPIC ") == 2 and text.count("GROUP ") == 2, text
    assert re.search(r"^billing +Empty +0 +1 +30 ", text, re.M), text
    assert [t["topic"] for t in frames("-n", "1", "-d", "0.1", "-s", "size")[0]["topics"]][
        0
    ] != "logs"


@pytest.mark.step
def test_rates():
    """Rates match the records produced.

    With a steady producer, the reported rates add up to the records produced."""
    worker = bus.worker("produce", "logs", 1, 0, "worker.pause_us=1000", "worker.partition=1")
    worker.wait_for_lines("ack", 10)
    command = [BUSCTL, "--socket", bus.socket, "--json", "top", "-b", "-d", "0.3"]
    top = bus.spawn(command, "top", env=bus.environment())
    rated = lambda line: row(json.loads(line), "logs")["records_per_s"] > 0  # noqa: E731
    top.until(lambda p: sum(map(rated, p.lines())) >= 6, "six frames with a nonzero rate")
    top.signal(signal.SIGINT)
    assert top.wait() == 0, top.tail()
    assert worker.stop() == 0, worker.tail()
    samples = [json.loads(line) for line in top.lines()]
    rows = [row(frame, "logs") for frame in samples]
    assert all(r["bytes_per_s"] > 0 for r in rows if r["records_per_s"] > 0), rows
    assert all(f["records_per_s"] >= r["records_per_s"] for f, r in zip(samples, rows)), samples
    # Rate times interval equals the record count, within the 1 ms resolution of frame times.
    for one, next_one, r in zip(samples, samples[1:], rows[1:]):
        seconds = (next_one["time"] - one["time"]) / 1000
        produced = r["records"] - row(one, "logs")["records"]
        assert abs(r["records_per_s"] * seconds - produced) <= 0.002 * r["records_per_s"] + 1, (
            r,
            one,
        )


def test_after_sigstop():
    """No burst of frames after SIGSTOP.

    Missed frames are not made up for, because their rates would cover only an instant."""
    command = [BUSCTL, "--socket", bus.socket, "--json", "top", "-b", "-d", "0.1"]
    top = bus.spawn(command, "top", env=bus.environment())
    top.until(lambda p: p.lines(), "a frame")
    top.signal(signal.SIGSTOP)
    frames("-n", "5", "-d", "0.1")
    before = len(top.lines())
    top.signal(signal.SIGCONT)
    top.until(lambda p: len(p.lines()) >= before + 4, "four more frames")
    top.signal(signal.SIGINT)
    assert top.wait() == 0, top.tail()
    times = [json.loads(line)["time"] for line in top.lines()]
    assert all(later - time_ms >= 49 for time_ms, later in zip(times, times[1:])), times


def test_usage_errors():
    """Invalid usage is rejected."""

    def expect_failure(code, words, *arguments, **options):
        done = bus.busctl("top", *arguments, check=False, **options)
        assert done.returncode == code and all(w in done.stderr for w in words), done

    expect_failure(2, ["not a terminal", "-b"])
    expect_failure(2, ["requires batch mode (-b)"], "--json")
    expect_failure(2, ["requires batch mode (-b)"], "-n", "3")
    expect_failure(2, ["--delay '0'", "0.1 to 3600"], "-d", "0")
    expect_failure(2, ["--delay 'nan'"], "-b", "-d", "nan")
    expect_failure(2, ["--count '0'"], "-b", "-n", "0")
    expect_failure(2, ["--sort 'size!'", "partitions"], "-b", "-s", "size!")
    expect_failure(2, ["unexpected argument 'orders'"], "-b", "orders")
    types = (
        ("no-such-type", b"'no-such-type'"),
        ("dumb", b"cursor addressing"),
        ("", b"TERM is not set"),
    )
    for term, words in types:
        with Top(term=term) as top:
            assert top.wait() == 1
            assert (
                words in top.shown and b"-b" in top.shown and b"\x1b[" not in top.shown
            ), top.shown


def test_broken_pipe():
    """A broken pipe is no error."""
    done = subprocess.run(
        f"'{BUSCTL}' --socket '{bus.socket}' top -b -d 0.1 | head -n 1",
        shell=True,
        check=True,
        capture_output=True,
        text=True,
        timeout=harness.TIMEOUT_S,
        env=bus.environment(),
    )
    assert done.stdout.startswith("time:") and done.stderr == "", done


@pytest.mark.step
def test_screen():
    """The screen shows the values, and the keys work."""
    with Top("-d", "0.2") as top:
        top.until(r"busd \d+\.\d+\.\d+, up ", r"^TOPIC .* RECORDS/S +BYTES/S", r"^orders +1 +100 ")
        text = top.until(r"^billing +Empty +0 +1 +30 +0", r"^logs +3 .* 0 +0 B$", "^q quit")
        assert text.index("\nlogs") < text.index("\norders"), text
        assert re.search(
            r"(?s)memory [\d.]+ [KM]iB.* free, topics 3, partitions \d+ .*groups 1, connections \d",
            text,
        )
        bus.busctl("produce", "-p", "0", "orders", stdin="x\n" * 50)
        top.until(r"^orders +1 +150 ", r"^billing +Empty +0 +1 +80 ", "lag 80")
        top.type(b"p")
        top.until(r"(?s)\nlogs .*\norders ")
        top.type(b"p")
        top.until(r"(?s)\norders .*\nlogs ")
        top.type(b"g")
        text = top.until(r"\A(?!(.|\n)*billing)(.|\n)*orders")
        top.type(b"g")
        top.until(r"\A(?!(.|\n)*orders)(.|\n)*billing")
        top.type(b"q")
        assert top.wait() == 0


@pytest.mark.step
def test_windows():
    """The display fits any window size, including the smallest, and scrolls."""
    bus.busctl("topic", "create", *[f"many-{i:02}" for i in range(40)])
    with Top("-d", "0.2", "-s", "name", width=60, height=13) as top:
        top.until(r"^TOPIC .* RECORDS/S +BYTES/S$", r"^logs ", r"\.\.\. \d+ more topics")
        for _ in range(3):
            top.type(b"\x1b[B" if b"\x1b[?1h" not in top.shown else b"\x1bOB")
        top.until(r"\A(?!(.|\n)*\nlogs)(.|\n)*BYTES/S\nmany-01 ")
        top.resize(110, 70)
        top.until(r"^TOPIC +PARTITIONS ", r"^many-39 ", r"^billing ", "^q quit .* arrows$")
        for width, height in ((20, 3), (1, 1), (2, 5)):
            top.resize(width, height)
            top.until(r"\A" + time.strftime("%H:")[:width] if width > 1 else r"\A\d")
            assert top.popen.poll() is None
        top.resize(80, 24)
        top.until(r"^many-0", "^q quit")
        top.popen.send_signal(signal.SIGTERM)
        assert top.wait() == 0


@pytest.mark.step
def test_busd_unavailable():
    """busd becomes unavailable and recovers.

    busd is killed, restarted, stopped and continued. top reports each and keeps the last
    values."""
    with Top("-d", "0.2", "-s", "size") as top:
        top.until(r"busd \d+\.\d+", r"^orders +1 +150 ")
        bus.kill()
        top.until(r"\Ano update since \d\d:\d\d:\d\d: ", r"^orders +1 +150 .* - +-$")
        bus.start()
        top.until(r"\A\d\d:\d\d:\d\d  busd \d+", r"^orders +1 +150 .* 0 +0 B$")
        bus.busd.signal(signal.SIGSTOP)
        top.until(r"\Ano update since .*did not respond")
        bus.busd.signal(signal.SIGCONT)
        top.until(r"\A\d\d:\d\d:\d\d  busd \d+")
        top.type(b"q")
        assert top.wait() == 0


def test_busd_unavailable_in_batch_mode():
    """busd becomes unavailable and recovers in batch mode."""
    command = [BUSCTL, "--socket", bus.socket, "--json", "top", "-b", "-d", "0.2"]
    top = bus.spawn(command, "top", env=bus.environment())
    top.wait_for_line('"away":false')
    bus.kill()
    top.wait_for_line('"away":true,"reason":"')
    bus.start()
    have = len(top.lines())
    top.until(lambda p: '"away":false' in "".join(p.lines()[have:]), "busd to be available again")
    top.signal(signal.SIGTERM)
    assert top.wait() == 0, top.tail()
    bus.kill()
    done = bus.busctl("top", "-b", "-n", "1", check=False)
    assert done.returncode == 1 and str(bus.socket) in done.stderr, done
    bus.start()


def test_device():
    """A small window shows health, the busiest topic, a stopped sensor and a lone reader."""
    bus.busctl("topic", "create", *[f"empty-{i:02}" for i in range(20)])
    bus.busctl("topic", "create", "--memory", "4m", "wheel", "stopped")
    bus.busctl("produce", "stopped", stdin="x\n")
    sensor = bus.worker("produce", "wheel", 1, 0, "worker.pause_us=10000")
    reader = Member(bus, "client.id=viewer")
    reader.do("assign stopped 0 0")

    with Top("-d", "0.2", width=80, height=24) as top:
        top.until("^health: OK", r"BYTES/S\nwheel .* now ", r"^stopped .* \d+\.\d s ")
        top.until(rf"^viewer +stopped +{reader.process.pid} +1$")

        bus.busctl("queue", "create", "mail")
        bus.busctl("produce", "mail.dead", stdin="x\n")
        assert "__consumer_offsets" not in top.until("^health: 1 problem: ")

    (frame,) = frames("-n", "1", "-d", "0.1")
    assert frame["problems"] == 1 and frame["readers"][0]["client_id"] == "viewer", frame
    assert row(frame, "stopped")["newest_age_ms"] >= 2000, frame
    assert row(frame, "empty-00")["newest_age_ms"] is None, frame
    sensor.kill()
    reader.process.kill()


def test_terminal_closed():
    """The process exits when its terminal is closed."""
    top = Top("-d", "0.2")
    top.until("^q quit")
    os.close(top.other)
    os.close(top.end)
    top.popen.wait(harness.TIMEOUT_S)


def test_busd_shuts_down_cleanly():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
