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
import tap

BUSCTL = harness.BUILD / "tools/busctl/busctl"
LINE = 13  # bytes in a line of the topic "small"
TOPICS = {
    "small": "".join(f"record-{i:05}\n" for i in range(20000)).encode(),
    "large": "".join(f"{i}" * 100000 + "\n" for i in range(9)).encode(),
    "jobs": b"a\nb\nc\n",
}


@contextlib.contextmanager
def started(*arguments, ends=None):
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


def remaining(group):
    command = ["consume", "-e", "-G", group, "-X", "enable.auto.commit=false", "small"]
    return bus.busctl(*command).stdout.encode()


def signals(topic, *numbers):
    for number in numbers:
        with started("consume", topic) as (process, reader):
            wait_until_full(process)
            process.send_signal(number)
            output = reader.readall()
            assert output.endswith(b"\n") and TOPICS[topic].startswith(output), number


def stalls_within_record():
    def has_ended():
        process.terminate()
        return process.poll() is not None

    with started("consume", "-G", "within", "large") as (process, _):
        wait_until_full(process)
        harness.until(has_ended, "a repeated signal to end busctl")
        assert process.returncode == -signal.SIGTERM
    assert bus.busctl("consume", "-e", "-G", "within", "large").stdout.encode() == TOPICS["large"]


def non_blocking(*arguments):
    ends = os.pipe()
    os.set_blocking(ends[1], False)
    with started(*arguments, ends=ends) as (process, reader):
        wait_until_full(process)
        assert reader.readall().decode() == bus.busctl(*arguments).stdout
        assert process.wait(harness.TIMEOUT_S) == 0


def reader_ends(group, *options):
    with started("consume", "-G", group, *options, "small") as (process, reader):
        reader.read(50 * LINE + 1)
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining(group) == TOPICS["small"][50 * LINE :]


def socket_closes():
    ends = [end.detach() for end in socket.socketpair()]
    with started("consume", "-G", "socket", "-c", "100", "small", ends=ends) as (process, reader):
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining("socket") == TOPICS["small"]


def reader_stalls():
    with started("consume", "-G", "stalls", "small") as (process, reader):
        reader.read(7 * LINE)
        harness.until(
            lambda: '"lag":19993' in bus.busctl("--json", "group", "describe", "stalls").stdout,
            "a commit while the pipe is full",
        )
        reader.read(LINE)
        process.terminate()
        assert process.wait(harness.TIMEOUT_S) == 0
    assert remaining("stalls") == TOPICS["small"][8 * LINE :]


def file_is_full():
    def limit():
        resource.setrlimit(resource.RLIMIT_FSIZE, (800000, 800000))

    arguments = ["consume", "-e", "-G", "file", "large"]
    process = bus.spawn([BUSCTL, "--socket", bus.socket, *arguments], "consume", preexec=limit)
    assert process.wait() == 1 and "File too large" in process.err(), process.err()
    assert process.out() + bus.busctl(*arguments).stdout == TOPICS["large"].decode()


def unread_job():
    with started("work", "jobs") as (process, reader):
        assert reader.read(2) == b"a\n"
        assert select.select([reader], [], [], harness.TIMEOUT_S)[0]
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 1
    assert sorted(bus.busctl("work", "-c", 2, "jobs").stdout.split()) == ["b", "c"]


def idle_worker():
    bus.busctl("produce", "jobs", stdin="d\n")
    with started("work", "jobs") as (process, reader):
        assert reader.read(2) == b"d\n"
        reader.close()
        assert process.wait(harness.TIMEOUT_S) == 0


def hangup():
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    with started("consume", "-G", "hangup", "small") as (process, reader):
        process.send_signal(signal.SIGHUP)
        output = reader.read(LINE)
        assert process.wait(harness.TIMEOUT_S) == 0
    assert output + remaining("hangup") == TOPICS["small"]


def truncated_while_blocked(topic, size, *options):
    """The first poll returns more than the pipe and the buffer of busctl can take."""
    lines = [f"{i:04}" * 500 for i in range(700)]
    bus.busctl("topic", "create", topic, "-c", "segment.bytes=1m")
    batching = "-X", "batch.size=500000", "-X", "linger.ms=10000"
    bus.busctl("produce", *batching, topic, stdin="\n".join(lines))
    with started("consume", "-e", *options, topic) as (process, reader):
        wait_until_full(process)
        os.truncate(min(bus.partition_dir(topic).glob("0*.log")), size)
        output = reader.readall().decode().splitlines()
        assert output == sorted(set(output) & set(lines)), "invented or repeated records"
        assert process.wait(harness.TIMEOUT_S) == 0 and output[-1] == lines[-1]


with harness.Bus() as bus:
    bus.start()
    for name, lines in TOPICS.items():
        bus.busctl("topic", "create", name)
        bus.busctl("produce", name, stdin=lines.decode())
    tap.run("no signal splits a small record", signals, "small", signal.SIGTERM, signal.SIGKILL)
    tap.run("nor a large one", signals, "large", signal.SIGTERM, signal.SIGINT, signal.SIGUSR1)
    tap.run("a repeated signal ends a stalled write, and commits nothing", stalls_within_record)
    tap.run("a non-blocking pipe gets all records", non_blocking, "consume", "-e", "small")
    dump = "log", "dump", "--records", bus.partition_dir("small")
    tap.run("and all lines of another command", non_blocking, *dump)
    tap.run("what is left in a full pipe is not committed", reader_ends, "full")
    tap.run("nor what is left after the last record", reader_ends, "last", "-c", "100")
    tap.run("nor what is left in a socket", socket_closes)
    tap.run("a stalled reader prevents neither commits nor the exit", reader_stalls)
    tap.run("a full file ends with a whole record", file_is_full)
    tap.run("a job that is left in the pipe is delivered again", unread_job)
    tap.run("an idle worker ends with its reader", idle_worker)
    tap.run("what was read before SIGHUP is committed", hangup)
    tap.run("a truncated segment is not printed as zeros", truncated_while_blocked, "cut", 0)
    tap.run("nor by a member of a group", truncated_while_blocked, "part", 200001, "-G", "part")
tap.done()
