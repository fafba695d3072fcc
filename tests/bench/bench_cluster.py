# SPDX-License-Identifier: Apache-2.0
"""Measures a cluster of three brokers on loopback, with default settings: the pauses at a
fail-over, throughput and latency with three replicas, and the cost of an idle broker.

    top_srcdir=. top_builddir=build PYTHONPATH=tests/system/lib:tests/lib \\
        python3 tests/bench/bench_cluster.py [ROUNDS]
"""

import pathlib
import re
import signal
import statistics
import subprocess
import sys
import time

import cluster
import harness

ACKS = 100  # before and after each fault
IDLE_S = 5
FAULTS = {
    "killed": signal.SIGKILL,
    "stopped with SIGSTOP": signal.SIGSTOP,
    "stopped gracefully": signal.SIGTERM,
}


def create_topic(brokers, name):
    """Creates a topic of which each broker leads one partition. Returns the partition of each."""
    brokers.node(1).busctl("topic", "create", name, "-p", len(brokers), "-r", len(brokers))
    brokers.wait_healthy()
    return {brokers.node(p["leader"]): p["partition"] for p in brokers.node(1).partitions(name)}


def longest_pause_ms(producer, is_over=lambda: True):
    """Returns the longest time between acknowledgments, until ACKS after is_over() is true."""
    longest, last, left = 0, time.monotonic(), ACKS
    for line in producer.stdout:
        assert not line.startswith("fail"), f"an error reached the producer: {line}"
        if line.startswith("ack"):
            now = time.monotonic()
            longest, last = max(longest, now - last), now
            left -= is_over()
            if left == 0:
                return longest * 1000
    raise RuntimeError("the producer has exited")


def fail_over_ms(brokers, fault, is_controller):
    """Signals a leader while a producer on another broker sends single records with acks=all."""
    partitions = create_topic(brokers, "pause")
    controller = brokers.controller()
    leader = controller if is_controller else brokers.others(controller)[0]
    local = brokers.others(leader)[0]
    command = [harness.BUILD / "tests/system/lib/worker", "produce", local.socket, "pause"]
    command += ["1", "0", f"worker.partition={partitions[leader]}", "worker.pause_us=1000"]
    command += ["acks=all"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as producer:
        try:
            longest_pause_ms(producer)
            leader.busd.signal(fault)
            pause = longest_pause_ms(producer, lambda: not leader.is_running())
        finally:
            producer.kill()
    if fault == signal.SIGSTOP:
        leader.busd.signal(signal.SIGCONT)
    else:
        leader.start()
    brokers.wait_healthy()
    local.busctl("topic", "delete", "pause")
    return pause


def measure_pauses(brokers, rounds):
    for what, fault in FAULTS.items():
        for is_controller in (False, True):
            pauses = [fail_over_ms(brokers, fault, is_controller) for _ in range(rounds)]
            print(
                f"leader {what}, {'also' if is_controller else 'not'} the controller: pause median "
                f"{statistics.median(pauses):.0f} ms, maximum {max(pauses):.0f} ms",
                flush=True,
            )


def bench(brokers, on_leader, *arguments):
    """Runs `busctl bench` on a new topic. Returns the result, and words for its placement."""
    brokers.node(1).busctl("topic", "create", "bench", "-r", len(brokers))
    brokers.wait_healthy()
    leader = brokers.leader("bench")
    local = leader if on_leader else brokers.others(leader)[0]
    row = local.json("bench", *arguments, "--size", "1k", "--runs", 3, "--topic", "bench")[0]
    local.busctl("topic", "delete", "bench")
    return row, f"on {'the leader' if on_leader else 'a follower'}, appending {row['appends']}"


def measure_writes(brokers):
    for on_leader in (True, False):
        options = ("--acks", "all", "--readers", 0, "--batch", 100, "--seconds", 2)
        row, where = bench(brokers, on_leader, "throughput", *options)
        print(f"acks=all, 1 KiB, pipelined, {where}: {row['bytes_per_s'] / 1e6:.0f} MB/s")
    for on_leader in (True, False):
        row, where = bench(brokers, on_leader, "durable", "--producers", 1, "--seconds", 1)
        print(
            f"acks=all, 1 KiB, one at a time, {where}: p50 {row['p50_us']:.0f} µs; "
            f"plain fdatasync: {row['floor_fdatasync_p50_us']:.0f} µs",
            flush=True,
        )


def cpu_seconds(broker):
    """Reads the process's CPU clock, which is far more precise than /proc/PID/stat."""
    return time.clock_gettime(~broker.busd.pid << 3 | 2)  # as clock_getcpuclockid() does


def private_mib(broker):
    text = pathlib.Path(f"/proc/{broker.busd.pid}/smaps_rollup").read_text()
    return sum(int(kib) for kib in re.findall(r"^Private_\w+: +(\d+) kB$", text, re.M)) / 1024


def wake_ups(broker):
    """Returns how often the threads of a broker have slept."""
    tasks = pathlib.Path(f"/proc/{broker.busd.pid}/task").glob("*/status")
    text = "".join(task.read_text() for task in tasks)
    return sum(map(int, re.findall(r"^voluntary_ctxt_switches:\s+(\d+)$", text, re.M)))


def measure_idle(brokers):
    create_topic(brokers, "idle")
    before = [cpu_seconds(broker) for broker in brokers]
    woken = {broker: wake_ups(broker) for broker in brokers}
    time.sleep(IDLE_S)
    woken = {broker: wake_ups(broker) - woken[broker] for broker in brokers}
    after = [cpu_seconds(broker) for broker in brokers]
    controller = brokers.controller()
    for broker, start, end in zip(brokers, before, after):
        print(
            f"idle {broker}{', the controller' if broker is controller else ''}: private "
            f"{private_mib(broker):.1f} MiB, {(end - start) / IDLE_S * 100:.2f} % of a core, "
            f"{woken[broker] / IDLE_S:.0f} wake-ups/s",
            flush=True,
        )
    controller.busctl("topic", "delete", "idle")


def measure_start():
    with harness.Bus() as bus:
        ready = []
        for _ in range(9):
            since = time.monotonic()
            bus.start()
            ready.append((time.monotonic() - since) * 1000)
            bus.stop()
        print(f"start of a single broker: {statistics.median(ready):.1f} ms", flush=True)


def main():
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    measure_start()
    with cluster.Cluster(3, settings=dict.fromkeys(cluster.SETTINGS)) as brokers:
        measure_idle(brokers)
        measure_pauses(brokers, rounds)
        measure_writes(brokers)


main()
