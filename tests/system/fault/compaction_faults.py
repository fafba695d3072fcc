# SPDX-License-Identifier: Apache-2.0
"""Interrupts a compaction at each of its steps, by a crash and by a power loss.

The fault shim kills or stops busd before the n-th call that modifies the partition's directory,
for n = 1, 2, 3, … until a compaction completes in fewer calls. After each restart, the log must
have every surviving record at its offset, and no temporary files. The last compaction of each
series must succeed on the state that the earlier ones left."""

import re

import harness
from disk import Disk
from workload import Workload, check, send

# The path filter for each call. After a crash, busd flushes all indexes even without a compaction.
CALLS = {"fsync": "t-0", "fdatasync": ".clean", "rename": "t-0", "unlink": "t-0"}
POINTS_MAX = 40
SETTINGS = {
    **harness.SMALL_SEGMENTS,
    **harness.EAGER_CHECKPOINTS,
    "flush.interval.ms": 50,
    "log.cleaner.backoff.ms": 20,
}
# Some seeds lose all unflushed data, one loses none, and most lose a part; see powerloss.py.
LOSS_SEEDS = (0, 2, 3, 4, 6, 7, 1)


def compactions(bus):
    return len(re.findall("compacted up to", bus.busd.err()))


def compact(bus):
    """Requests a compaction and waits. Returns true if it completed, false if busd died or
    stopped."""
    before = compactions(bus)
    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket]
    command = bus.spawn(busctl + ["topic", "compact", "t"], "busctl", env=bus.environment())
    state = f"/proc/{bus.busd.pid}/stat"

    def finished():
        if not bus.busd.alive() or compactions(bus) > before:
            return True
        with open(state, encoding="ascii") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] == "T"

    harness.until(finished, "the compaction to complete or busd to die", detail=bus.busd.tail)
    command.kill()
    return compactions(bus) > before


def expect_no_temporary_files(bus):
    names = [path.name for path in bus.partition_dir("t").iterdir()]
    assert not [name for name in names if ".clean" in name], names
    checkpoint = bus.partition_dir("t") / "cleaner-checkpoint"
    if checkpoint.exists():
        assert "swap" not in checkpoint.read_text(), checkpoint.read_text()


def create(bus):
    bus.busctl(
        "topic", "create", "t", "-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1"
    )


def killed_at(call, reboot):
    """Crashes busd at each occurrence of `call`. Returns the number of crashes."""
    workload, injected = Workload(), 0
    with harness.Bus(settings=SETTINGS) as bus:
        when = bus.directory / "now"
        bus.start()
        create(bus)
        bus.kill()
        for n in range(1, POINTS_MAX):
            bus.start(env=bus.environment(fault=f"before:{call}@{CALLS[call]}:{n}:kill", when=when))
            send(bus, workload, 5000)
            when.touch()
            ended = compact(bus)
            when.unlink()
            injected += not ended
            bus.kill()
            if reboot:
                bus.remove_shared_memory()
            bus.start()
            check(bus, workload)
            expect_no_temporary_files(bus)
            bus.kill()
            if ended:
                return injected
        raise AssertionError(f"{call}: more than {POINTS_MAX} steps")


def test_killed():
    """busd is killed at each step of a compaction.

    Also checks that faults were injected, since the test would otherwise pass trivially."""
    injected = {call: killed_at(call, i % 2 == 0) for i, call in enumerate(list(CALLS)[1:])}
    print(f"# crashes: {injected}", flush=True)
    assert all(injected[call] >= 1 for call in injected), injected


def power_lost_at(call):
    workload, injected = Workload(), 0
    with harness.Bus(settings=SETTINGS) as bus:
        disk = Disk(bus)
        when = bus.directory / "now"
        disk.start()
        create(bus)
        assert bus.stop() == 0
        for n in range(1, POINTS_MAX):
            disk.start(f"before:{call}@{CALLS[call]}:{n}:stop", when)
            # Produce via the broker, so that all flushes happen under the shim.
            send(bus, workload, 4000, "-X", "direct=never", "-X", "acks=all")
            when.touch()
            ended = compact(bus)
            when.unlink()
            injected += not ended
            disk.lose_power(LOSS_SEEDS[n % len(LOSS_SEEDS)])
            disk.start()
            check(bus, workload)
            expect_no_temporary_files(bus)
            assert bus.stop() == 0, bus.busd.tail()
            if ended:
                done = bus.busctl("log", "verify", bus.data, check=False)
                assert done.returncode == 0, done
                return injected
        raise AssertionError(f"{call}: more than {POINTS_MAX} steps")


def test_power_lost():
    """Power is lost at each step of a compaction."""
    injected = {call: power_lost_at(call) for call in CALLS}
    print(f"# power losses: {injected}", flush=True)
    assert all(injected[call] >= 1 for call in ("fsync", "rename", "unlink")), injected
