# SPDX-License-Identifier: Apache-2.0
"""Programs that coordinate through the bus, on three hosts under random faults.

Each round injects a fault, holds it until the workloads have made progress without the victim, and
repairs it. A workload is a class with the methods of Locks.

    SHMBUS_SEED     chooses the faults and their victims (1)
    SHMBUS_ROUNDS   the number of rounds (each kind of fault once)"""

import contextlib
import glob
import os
import random
import shutil
import signal
import struct

import cluster
import harness
from cluster_load import OFFSETS, SLOWDOWN
from counter_load import Counters

import powerloss
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
SEED = int(os.environ.get("SHMBUS_SEED", 1))
TTL_MS = 4000 * SLOWDOWN
DAY_S = 86400
SETTINGS = {
    "broker.session.timeout.ms": 1500 * SLOWDOWN,
    "replica.lag.time.max.ms": 2000 * SLOWDOWN,
    "group.min.session.timeout.ms": TTL_MS,
    "offsets.topic.num.partitions": 1,
}


class Locks:
    """Each host runs `busctl lock`. The commands share a file lock, which reveals any overlap."""

    SCRIPT = """
        exec 9>>"$0"
        flock -n 9 || echo "overlap $1" >&9
        echo "$BUS_LOCK_TOKEN $1" >&9
        setsid tail -f /dev/null &
        trap 'kill $!; exit' TERM
        wait
    """

    def __init__(self, brokers):
        self.path = brokers.node(1).directory / "tenures"
        self.path.touch()
        self.clients = {}

    def start(self, broker):
        """Starts the clients of a host that are not running."""
        old = self.clients.get(broker)
        if old and old.alive():
            return
        assert not old or "cannot acquire lock one:" not in old.err(), old.tail()

        command = [BUSCTL, "--socket", broker.socket, "lock", "-Xdaemon.wait.ms=-1"]
        command += ["--ttl", f"{TTL_MS}ms", "one", "--", "sh", "-c", self.SCRIPT]
        env = harness.without_leak_check(broker.environment())
        self.clients[broker] = broker.spawn([*command, self.path, broker.node], "lock", env=env)

    def processes(self, broker):
        return [self.clients[broker]]

    def tenures(self):
        """Returns the token and the host of each command so far."""
        text = self.path.read_text()
        assert "overlap" not in text, text
        return [tuple(map(int, line.split())) for line in text.split("\n")[:-1]]

    def progress(self):
        return len(self.tenures())

    def check(self):
        tokens = [token for token, _ in self.tenures()]
        assert tokens == sorted(set(tokens))


WORKLOADS = [Locks, Counters]  # the second runs tests/system/table/table_client


class Host:
    """The disk, the boot id and the wall clock of a broker and its clients."""

    def __init__(self, broker):
        self.broker = broker
        self.shadow, self.clock = broker.directory / "shadow", broker.directory / "clock"
        self.clock.write_bytes(bytes(8))
        broker.data.mkdir()

        # Clients flush logs too, so all processes of the host must run under the shim.
        env = broker.environment(shadow=self.shadow, extra={"SHMBUS_WALL": str(self.clock)})
        broker.environment = lambda extra=None: {**env, **(extra or {})}

    def boot(self):
        powerloss.begin(str(self.broker.data), str(self.shadow))
        self.enter_boot = harness.fake_reboot(self.broker.directory)
        self.start()

    def start(self):
        self.broker.start(preexec=self.enter_boot)

    def lose_unflushed(self, seed):
        data, after = self.broker.data, self.broker.directory / "after"
        self.broker.remove_shared_memory()
        powerloss.cut(str(data), str(self.shadow), str(after), seed)
        shutil.rmtree(data)
        after.rename(data)
        self.broker.remove_shared_memory()

    def set_clock(self, ahead_s):
        with open(self.clock, "r+b") as file:
            file.write(struct.pack("=q", ahead_s))


class Run:
    def __init__(self, brokers):
        self.brokers, self.random, self.hosts = brokers, random.Random(SEED), {}
        for _ in range(3):
            broker = brokers.prepare()
            if broker.node > 1:
                broker.token = broker.directory / "token"
                broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
            self.hosts[broker] = Host(broker)
            self.hosts[broker].boot()
        brokers.wait_healthy()

        self.workloads = [workload(brokers) for workload in WORKLOADS]
        self.locks = self.workloads[0]
        self.mark_progress()
        self.wait_progress()

    def holder(self):
        return self.brokers.node(self.locks.tenures()[-1][1])

    def mark_progress(self):
        self.marks = [(workload, workload.progress()) for workload in self.workloads]

    def wait_progress(self, without=None):
        """Waits until each workload is past its mark. Restarts the clients that have ended."""

        def has_progressed():
            for broker in self.brokers.others(without):
                for workload in self.workloads:
                    workload.start(broker)
            return all(workload.progress() > mark for workload, mark in self.marks)

        harness.until(has_progressed, "progress", 2 * harness.TIMEOUT_S, self.brokers.logs)

    def hand_over(self, without=None):
        """Like wait_progress(), but ends the command of a holder that the fault has not hit."""
        if self.holder() is not without:
            self.locks.clients[self.holder()].stop()
        self.wait_progress(without)

    def clients(self, broker):
        return [each for workload in self.workloads for each in workload.processes(broker)]

    def cut_power(self, brokers):
        for broker in brokers:
            broker.kill()
        for broker in brokers:
            for client in self.clients(broker):
                client.kill()

        # A real power cut also ends the command at once.
        if self.holder() in brokers:
            count = self.locks.progress()
            harness.until(
                lambda: self.locks.progress() > count or not is_open(self.locks.path), "its end"
            )
        for broker in brokers:
            self.hosts[broker].lose_unflushed(self.random.randrange(1000))


def is_open(path):
    """Returns true if a process has a file open as descriptor 9."""
    for link in glob.glob("/proc/[0-9]*/fd/9"):
        with contextlib.suppress(OSError):
            if os.readlink(link) == str(path):
                return True
    return False


def kill_clients(run, victim):
    for client in run.clients(victim):
        client.kill()
    run.hand_over(victim)


def stop_clients(run, victim):
    for client in run.clients(victim):
        client.signal(signal.SIGSTOP)
    run.hand_over(victim)
    for client in run.clients(victim):
        client.signal(signal.SIGCONT)


def stop_busd(run, victim):
    with victim.paused():
        run.hand_over(victim)


def restart_busd(run, victim):
    run.random.choice([victim.kill, victim.stop])()
    run.hosts[victim].start()
    run.hand_over()


def isolate(run, victim):
    with run.brokers.isolated(victim):
        run.hand_over(victim)


def cut_power_of_one(run, victim):
    run.cut_power([victim])
    run.hand_over(victim)
    run.hosts[victim].boot()


def cut_power_of_all(run, victim):
    run.cut_power(list(run.brokers))
    for host in run.hosts.values():
        host.boot()
    run.wait_progress()


def step_clock(run, victim):
    run.hosts[victim].set_clock(run.random.choice([-DAY_S, DAY_S]))
    run.hand_over()
    run.hosts[victim].set_clock(0)


FAULTS = [
    kill_clients,
    stop_clients,
    stop_busd,
    restart_busd,
    isolate,
    cut_power_of_one,
    cut_power_of_all,
    step_clock,
]


def test_reconnect_is_no_death():
    """A holder that closes its connection to a stalled busd keeps the lock for its ttl."""

    def sockets(process):
        targets = set()
        for path in glob.glob(f"/proc/{process.pid}/fd/*"):
            with contextlib.suppress(FileNotFoundError):
                targets.add(os.readlink(path))
        return {target for target in targets if target.startswith("socket:")}

    with harness.Bus() as bus:
        bus.start()
        lock = BUSCTL, "--socket", bus.socket, "lock", "--ttl", "50s", "stall", "--"
        script = "tail -f /dev/null & trap 'kill $!; exit 7' TERM; echo running; wait"
        env = harness.without_leak_check(bus.environment())
        holder = bus.spawn([*lock, "sh", "-c", script], "lock", env=env)
        holder.wait_for_line("running")

        # A heartbeat times out after 10 s and a tenth of the ttl.
        before = sockets(holder)
        with bus.paused():
            harness.until(lambda: before - sockets(holder), "the end of a connection")

        attempt = bus.busctl("lock", "--wait", "2s", "stall", "true", check=False)
        harness.expect_failure(attempt, 1, "another holder")
        assert holder.stop() == 7, holder.tail()


def test_faults():
    """The workloads keep their promises, and make progress, under each kind of fault."""
    if not harness.has_mount_namespaces():
        pytest.skip("a simulated reboot requires a mount namespace")

    with cluster.Cluster(0, hosts=True, settings=SETTINGS) as brokers:
        run = Run(brokers)
        faults = run.random.sample(FAULTS, len(FAULTS))
        for i in range(int(os.environ.get("SHMBUS_ROUNDS", len(FAULTS)))):
            fault = faults[i % len(faults)]
            leaders = [brokers.leader(topic) for topic in (OFFSETS, "locks", "history", "counts")]
            run.mark_progress()
            victim = run.random.choice([run.holder(), run.holder(), *leaders])
            print(fault.__name__, victim)

            fault(run, victim)
            brokers.wait_healthy()
            run.wait_progress()

        for workload in run.workloads:
            workload.check()
