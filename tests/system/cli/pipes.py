# SPDX-License-Identifier: Apache-2.0
"""busctl writes whole records without a gap, and commits only those that its reader has taken."""

import contextlib
import os
import resource
import select
import signal
import socket
import subprocess

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
LINE = 13  # bytes in a line of the topic "small"
TOPICS = {
    "small": "".join(f"record-{i:05}\n" for i in range(20000)).encode(),
    "large": "".join(f"{i}" * 100000 + "\n" for i in range(9)).encode(),
    "jobs": b"a\nb\nc\n",
}


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        shared.start()
        for name, lines in TOPICS.items():
            shared.busctl("topic", "create", name)
            shared.busctl("produce", name, stdin=lines.decode())
        yield shared


@contextlib.contextmanager
def started(bus, *arguments, ends=None):
    """Runs busctl until it has written. Yields the process and the reader of its output."""
    read_fd, write_fd = ends or os.pipe()
    command = [BUSCTL, "--socket", bus.socket, *arguments]
    with open(read_fd, "rb", 0) as reader, subprocess.Popen(command, stdout=write_fd) as process:
        os.close(write_fd)
        try:
            assert select.select([reader], [], [], harness.TIMEOUT_S)[0]
            yield process, reader
        finally:
            process.kill()


def wait_until_full(process):
    with open(f"/proc/{process.pid}/fd/1", "wb") as writer:
        harness.until(lambda: not select.select([], [writer], [], 0)[1], "a full pipe")


def remaining(bus, group):
    command = ["consume", "-e", "-G", group, "-X", "enable.auto.commit=false", "small"]
    return bus.busctl(*command).stdout.encode()


def signals(bus, topic, *numbers):
    for number in numbers:
        with started(bus, "consume", topic) as (process, reader):
            wait_until_full(process)
            process.send_signal(number)
            output = reader.readall()
            assert output.endswith(b"\n") and TOPICS[topic].startswith(output), number


def test_signal_in_small_record(bus):
    """No signal splits a small record."""
    signals(bus, "small", signal.SIGTERM, signal.SIGKILL)


def test_signal_in_large_record(bus):
    """No signal that busctl handles splits a large record."""
    signals(bus, "large", signal.SIGTERM, signal.SIGINT, signal.SIGUSR1)


def test_stalls_within_record(bus):
    """A repeated signal ends a stalled write, and commits nothing."""

    def has_ended():
        process.terminate()
        return process.poll() is not None

    with started(bus, "consume", "-G", "within", "large") as (process, _):
        wait_until_full(process)
        harness.until(has_ended, "a repeated signal to end busctl")
        assert process.returncode == -signal.SIGTERM
    assert bus.busctl("consume", "-e", "-G", "within", "large").stdout.encode() == TOPICS["large"]


def non_blocking(bus, *arguments):
    ends = os.pipe()
    os.set_blocking(ends[1], False)
    with started(bus, *arguments, ends=ends) as (process, reader):
        wait_until_full(process)
        assert reader.readall().decode() == bus.busctl(*arguments).stdout
        assert process.wait(harness.TIMEOUT_S) == 0


def test_non_blocking_records(bus):
    """A non-blocking pipe gets all records."""
    non_blocking(bus, "consume", "-e", "small")


def test_non_blocking_lines(bus):
    """A non-blocking pipe gets all lines of another command."""
    non_blocking(bus, "log", "dump", "--records", bus.partition_dir("small"))


def reader_ends(bus, group, *options):
    with started(bus, "consume", "-G", group, *options, "small") as (process, reader):
        reader.read(50 * LINE + 1)
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining(bus, group) == TOPICS["small"][50 * LINE :]


def test_left_in_full_pipe(bus):
    """What is left in a full pipe is not committed."""
    reader_ends(bus, "full")


def test_left_after_last_record(bus):
    """What is left in a pipe after the last record is not committed."""
    reader_ends(bus, "last", "-c", "100")


def test_socket_closes(bus):
    """What is left in a socket is not committed."""
    ends = [end.detach() for end in socket.socketpair()]
    with started(bus, "consume", "-G", "socket", "-c", "100", "small", ends=ends) as (
        process,
        reader,
    ):
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining(bus, "socket") == TOPICS["small"]


def test_reader_stalls(bus):
    """A stalled reader prevents neither commits nor the exit."""
    with started(bus, "consume", "-G", "stalls", "small") as (process, reader):
        reader.read(7 * LINE)
        harness.until(
            lambda: '"lag":19993' in bus.busctl("--json", "group", "describe", "stalls").stdout,
            "a commit while the pipe is full",
        )
        reader.read(LINE)
        process.terminate()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining(bus, "stalls") == TOPICS["small"][8 * LINE :]


def test_file_is_full(bus):
    """A full file ends with a whole record."""

    def limit():
        resource.setrlimit(resource.RLIMIT_FSIZE, (800000, 800000))

    arguments = ["consume", "-e", "-G", "file", "large"]
    process = bus.spawn([BUSCTL, "--socket", bus.socket, *arguments], "consume", preexec=limit)
    assert process.wait() == 1 and "File too large" in process.err(), process.err()
    assert process.out() + bus.busctl(*arguments).stdout == TOPICS["large"].decode()


@pytest.mark.step
def test_unread_job(bus):
    """A job that is left in the pipe is delivered again."""
    with started(bus, "work", "--print", "jobs") as (process, reader):
        assert reader.read(2) == b"a\n"
        assert select.select([reader], [], [], harness.TIMEOUT_S)[0]
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 1
    assert sorted(bus.busctl("work", "--print", "-c", 2, "jobs").stdout.split()) == ["b", "c"]


@pytest.mark.step
def test_idle_worker(bus):
    """An idle worker ends with its reader."""
    bus.busctl("produce", "jobs", stdin="d\n")
    with started(bus, "work", "--print", "jobs") as (process, reader):
        assert reader.read(2) == b"d\n"
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0


def test_hangup(bus):
    """What was read before SIGHUP is committed."""
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    with started(bus, "consume", "-G", "hangup", "small") as (process, reader):
        process.send_signal(signal.SIGHUP)
        output = reader.read(LINE)
        assert process.wait(harness.TIMEOUT_S) == 0
    assert output + remaining(bus, "hangup") == TOPICS["small"]


def truncated_while_blocked(bus, topic, size, *options):
    """The first poll returns more than the pipe and the buffer of busctl can take."""
    lines = [f"{i:04}" * 500 for i in range(700)]
    bus.busctl("topic", "create", topic, "-c", "segment.bytes=1m")
    batching = "-X", "batch.size=500000", "-X", "linger.ms=10000"
    bus.busctl("produce", *batching, topic, stdin="\n".join(lines))
    with started(bus, "consume", "-e", *options, topic) as (process, reader):
        wait_until_full(process)
        os.truncate(min(bus.partition_dir(topic).glob("0*.log")), size)
        output = reader.readall().decode().splitlines()
        assert output == sorted(set(output) & set(lines)), "invented or repeated records"
        assert process.wait(harness.TIMEOUT_S) == 0 and output[-1] == lines[-1]


def test_truncated_segment(bus):
    """A truncated segment is not printed as zeros."""
    truncated_while_blocked(bus, "cut", 0)


def test_truncated_segment_in_group(bus):
    """A member of a group does not print a truncated segment as zeros."""
    truncated_while_blocked(bus, "part", 200001, "-G", "part")


def test_failure_without_further_input(bus):
    """produce exits when a record fails, although its input stays open and silent."""
    bus.busctl("topic", "create", "fails", "-c", "access.direct=")
    command = BUSCTL, "--socket", bus.socket, "produce", "-X", "delivery.timeout.ms=2000", "fails"
    producer = bus.spawn(command, "produce", stdin=subprocess.PIPE)
    os.write(producer.popen.stdin.fileno(), b"a\n")
    harness.until(lambda: bus.partitions("fails")[0]["end_offset"] == 1, "the first record")

    with bus.paused():
        os.write(producer.popen.stdin.fileno(), b"b\n")
        assert producer.wait() == 1, producer.tail()
    assert "delivery.timeout.ms" in producer.err(), producer.tail()
