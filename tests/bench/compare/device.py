# SPDX-License-Identifier: Apache-2.0
"""A whole device: 16 processes, which publish 60 small topics at modest rates.

Each process is the program device.c. This module plans their topics, starts them, and reads from
/proc what they and their server cost.
"""

import collections
import contextlib
import dataclasses
import itertools
import pathlib
import random
import re
import shutil
import statistics
import subprocess
import tempfile
import time

from cases import DEFINED
from processes import TIMEOUT_SECONDS, Failure, failure_of, output, process_of

SECOND_NS = 10**9
TICKS_PER_SECOND = 100
TICK_NS = SECOND_NS // TICKS_PER_SECOND
WARM_UP_TICKS = 100
FIRST_UID = 62000  # in production, each process has its own user
PAUSE_SECONDS = 1.5  # between the last message and the measurement of the idle device

# A memory topic gets the size of this much of its traffic.
TOPIC_SECONDS, TOPIC_BYTES_MIN, BATCH_OVERHEAD_BYTES = 16, 256 << 10, 70

# The size and the number of the chunks in each pool of iceoryx.
ICEORYX_POOLS = (256, 1024), (1024, 1024), (4096, 256), (10240, 128)

# Control loops, estimators, perception and housekeeping: for each rate, the size of each topic's
# messages. That makes 2,000 messages and 1.4 MB a second.
MESSAGE_BYTES = {
    100: (50, 64, 100, 100, 150, 200, 200, 300, 400, 600, 1000, 2000),
    50: (64, 100, 300, 1000),
    20: (50, 100, 100, 200, 200, 300, 500, 800, 1500, 4000, 10000) * 2,
    10: (50, 100, 200, 500, 2000) * 2,
    5: (100, 300, 1000) * 2,
    1: (50, 200, 500, 1000, 3000, 10000),
}
SUBSCRIPTION_COUNTS = 3, 15, 4, 12, 5, 10, 6, 9, 7, 8, 3, 15, 5, 12, 6, 8  # of each process


@dataclasses.dataclass(frozen=True)
class Topic:
    name: str
    period: int  # in ticks
    first: int  # the tick of its first message
    message_bytes: int
    publisher: int

    @property
    def memory_bytes(self):
        messages = TOPIC_SECONDS * TICKS_PER_SECOND // self.period
        return max(TOPIC_BYTES_MIN, messages * (self.message_bytes + BATCH_OVERHEAD_BYTES))


@dataclasses.dataclass(frozen=True)
class Node:
    number: int
    subscriptions: list
    phase_ns: int  # the processes of a device do not tick at the same instant

    @property
    def uid(self):
        return FIRST_UID + self.number

    @property
    def arguments(self):
        own = [topic for topic in TOPICS if topic.publisher == self.number]
        return [
            self.number,
            *(f"pub:{each.name}:{each.period}:{each.first}:{each.message_bytes}" for each in own),
            *(f"sub:{each.name}:{each.publisher}" for each in self.subscriptions),
        ]


def plan():
    """Returns the topics and the processes, which are random, but the same in each run."""
    draw, count = random.Random(1), len(SUBSCRIPTION_COUNTS)
    kinds = [(rate, size) for rate, sizes in MESSAGE_BYTES.items() for size in sizes]

    topics = []
    for index, (rate, size) in enumerate(kinds):
        period = TICKS_PER_SECOND // rate
        first = draw.randrange(period)
        # Each process publishes at least two topics.
        publisher = index % count if index < 2 * count else draw.randrange(count)
        topics.append(Topic(f"t{index:02}", period, first, size, publisher))

    subscriptions = [
        draw.sample([topic for topic in topics if topic.publisher != number], size)
        for number, size in enumerate(SUBSCRIPTION_COUNTS)
    ]
    return topics, [Node(*each, draw.randrange(TICK_NS)) for each in enumerate(subscriptions)]


TOPICS, NODES = plan()


def size_of(topic, column):
    return column.topic_bytes or topic.memory_bytes


def definitions(column):
    """Returns the sections of the topics. In production, they name the users of the processes."""
    lines = []
    for topic in TOPICS:
        lines += [f"[topic {topic.name}]", f"memory.bytes = {size_of(topic, column)}"]
        if column.rights == DEFINED:
            readers = [f"user:{node.uid}" for node in NODES if topic in node.subscriptions]
            lines.append(f"writers = user:{NODES[topic.publisher].uid}")
            lines.append(f"readers = {', '.join(readers) or 'self'}")
    return "\n".join(lines) + "\n"


def fill_topics(socket_path, column):
    """Fills the topics, as minutes or hours of traffic would."""
    # A sole writer reuses only the files that it has written itself, so its user must fill them.
    # That user may have no access to the build directory.
    busctl = shutil.copy(shutil.which("busctl"), pathlib.Path(socket_path).parent)
    line = "x" * 10000 + "\n"

    for topic in TOPICS:
        command = [busctl, "--socket", socket_path, "produce", topic.name]
        if column.rights == DEFINED:
            uid = NODES[topic.publisher].uid
            command = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", *command]
        output(*command, text=line * (size_of(topic, column) * 3 // 2 // len(line)))


# ---- what the processes cost ----


def read_counters(pids):
    """Returns the CPU time of all their threads, and how often those have gone to sleep."""
    counters = collections.Counter(time_ns=time.monotonic_ns())
    for pid in pids:
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                sleeps = re.search(r"\nvoluntary_\w+:\s*(\d+)", (task / "status").read_text())
                counters["sleeps"] += int(sleeps[1])
                counters["cpu_ns"] += int((task / "schedstat").read_text().split()[0])
    return counters


def sleep_until(due_ns):
    time.sleep(max(0, due_ns - time.monotonic_ns()) / SECOND_NS)


def measure_interval(pids, begin_ns, end_ns):
    """Returns the CPU time in per cent of a core, and the wake-ups in a second."""
    sleep_until(begin_ns)
    before = read_counters(pids)
    sleep_until(end_ns)
    used = read_counters(pids) - before
    return 100 * used["cpu_ns"] / used["time_ns"], SECOND_NS * used["sleeps"] / used["time_ns"]


def shared_memory_mib(pids):
    """Returns the size of the files and directories in /dev/shm of which the processes map any
    part. Other programs may use /dev/shm meanwhile, so its free space would not do."""
    maps = "".join(pathlib.Path(f"/proc/{pid}/maps").read_text() for pid in pids)
    roots = [pathlib.Path(name) for name in set(re.findall(r" (/dev/shm/[^/\s]+)", maps))]

    blocks = 0
    for path in itertools.chain(roots, *(root.rglob("*") for root in roots)):
        with contextlib.suppress(FileNotFoundError):  # a segment that was just recycled
            blocks += path.stat().st_blocks
    return blocks * 512 / 2**20


# ---- a run ----


def collect_delays(processes, log, ticks):
    """Ends the processes, and returns the delays of all counted messages, in microseconds."""
    delays = []
    for process in processes:
        try:
            text, _ = process.communicate(timeout=TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise failure_of(process, f"has not ended in {TIMEOUT_SECONDS} s", log) from None
        if process.returncode != 0:
            raise failure_of(process, f"has exited with status {process.returncode}", log)
        delays += [int(line) / 1000 for line in text.split()]

    expected = sum(
        tick % topic.period == topic.first
        for node in NODES
        for topic in node.subscriptions
        for tick in range(WARM_UP_TICKS, ticks)
    )
    if len(delays) != expected:
        raise Failure(f"the subscribers have received {len(delays)} of {expected} messages")
    return delays


def run(command_of, server_pids, seconds):
    """Runs the device for `seconds` after a warm-up, and then lets it idle for half as long.
    command_of(node) returns device.c up to its ADDRESS. Returns the figures of the run."""
    with contextlib.ExitStack() as stack:
        log = stack.enter_context(tempfile.TemporaryFile("a+", errors="replace"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
        processes = [
            stack.enter_context(process_of([*command_of(node), *node.arguments], **pipes))
            for node in NODES
        ]
        for process in processes:
            if process.stdout.readline() != "ready\n":
                raise failure_of(process, "has failed to start", log)

        ticks = WARM_UP_TICKS + round(seconds * TICKS_PER_SECOND)
        start_ns = time.monotonic_ns() + 10 * TICK_NS
        for node, process in zip(NODES, processes):
            schedule = start_ns + node.phase_ns, TICK_NS, WARM_UP_TICKS, ticks
            print(*schedule, file=process.stdin, flush=True)

        pids = [*server_pids, *(process.pid for process in processes)]
        end_ns = start_ns + ticks * TICK_NS
        cpu, _ = measure_interval(pids, start_ns + WARM_UP_TICKS * TICK_NS, end_ns)

        idle_ns = end_ns + PAUSE_SECONDS * SECOND_NS
        idle_cpu, wakeups = measure_interval(pids, idle_ns, idle_ns + seconds / 2 * SECOND_NS)
        memory = shared_memory_mib(pids)

        percentiles = statistics.quantiles(collect_delays(processes, log, ticks), n=100)

    figures = {"cpu": cpu, "p50": percentiles[49], "p99": percentiles[98], "memory": memory}
    figures.update(idle_cpu=idle_cpu, wakeups=wakeups)
    return {name: round(value, 3) for name, value in figures.items()}
