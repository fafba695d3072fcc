# SPDX-License-Identifier: Apache-2.0
"""A malicious client (hostile.c) abuses all the access that it was granted.

busd and the clients of other partitions must be unaffected. Clients of the attacked partition
may get corruption errors, but must neither crash nor hang. The partition must work again once
the attacker has exited. If the attacker is only the sole writer of a memory topic, and so is not
trusted, the readers must get no error either."""

import errno
import os
import pathlib
import re

import harness
import history
import pytest

SEED = int(os.environ.get("SHMBUS_SEED", "14"))
FDS_MARGIN = 24
RSS_MARGIN_KIB = 24 << 10

# Both the test's user and the attacker, who runs as "nobody", have direct access.
SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "log.segment.preallocate.bytes": 65536,
    **harness.EAGER_CHECKPOINTS,
    "flush.interval.ms": 50,
    "topic.access.direct": f"self,user:{harness.NOBODY}",
}

# busd may find the corruption only after further appends, and may then truncate the log there.
# A consumer that is beyond the new end must not go back to the corrupt records.
ON_VICTIM = ("worker.on_corruption=1", "auto.offset.reset=latest")


def open_fds(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))


def rss_kib(pid):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+)", status)[1])


def start_attack(bus, mode, rounds, partitions=1):
    """Starts hostile.c on the topic "victim", as an unprivileged user."""
    program = bus.directory / "hostile"
    if not program.exists():
        program.write_bytes((harness.BUILD / "tests/system/fault/hostile").read_bytes())
        program.chmod(0o755)
    return bus.spawn(
        [program, bus.socket, "victim", mode, SEED, rounds, partitions],
        f"hostile-{mode}",
        preexec=harness.drop_root,
    )


class Fixture:
    """busd and well-behaved clients, on the attacked partition and on another one."""

    def __init__(self, bus, recycles=False):
        self.bus = bus
        bus.start()
        bus.busctl("topic", "create", "victim", "-p", "1", *(("--memory", "4m") * recycles))
        bus.busctl("topic", "create", "other", "-p", "1")
        os.chmod(bus.directory, 0o755)
        self.writer = bus.worker("produce", "other", 1, 0, "worker.pause_us=1000")
        self.reader = bus.worker("consume", "other", 0, 0)
        self.victim_reader = bus.worker("consume", "victim", 0, 0, *ON_VICTIM)
        size = f"worker.size={400000 if recycles else 200}"  # a lap takes 20 large records
        self.victim_writer = bus.worker(
            "produce", "victim", 2, 0, "worker.pause_us=3000", "acks=1", size
        )
        self.exclusive_writer = bus.worker(
            "produce", "victim", 5, 0, "worker.pause_us=3000", "acks=1", "exclusive=true"
        )
        for worker in (self.writer, self.victim_writer, self.exclusive_writer):
            worker.wait_for_lines("ack", 50)
        for worker in (self.reader, self.victim_reader):
            worker.wait_for_lines("read", 50)
        self.fds, self.rss = open_fds(bus.busd.pid), rss_kib(bus.busd.pid)
        self.generations = bus.generations()

    def attack(self, mode, rounds):
        return start_attack(self.bus, mode, rounds)

    def expect_alive(self):
        """Asserts that all processes are alive and that the other partition makes progress."""
        for process in (
            self.bus.busd,
            self.writer,
            self.reader,
            self.victim_reader,
            self.victim_writer,
            self.exclusive_writer,
        ):
            assert (
                process.alive()
            ), f"{process.name} exited: {process.popen.returncode}\n{process.tail()}"
        self.writer.wait_for_lines("ack", 50)
        self.reader.wait_for_lines("read", 50)

    def is_offline(self):
        return re.search(" ERROR victim-0: partition is offline", self.bus.busd.err(), re.M)

    def expect_repair(self):
        """Asserts that the partition accepts records again, from existing and from new
        producers.

        A client with direct access can claim that a flush failed, which busd cannot verify. In
        that case the partition needs the restart that busd asks for."""
        producer = self.bus.worker("produce", "victim", 3, 0, "worker.pause_us=1000")
        producer.until(
            lambda p: p.count("ack") >= 60 or (p.count("fail") and self.is_offline()),
            "60 records, or the partition to be offline",
        )
        if producer.count("ack") < 60:
            assert self.bus.stop() == 0, self.bus.busd.tail()
            self.bus.start()
            producer.wait_for_lines("ack", 60)
        assert producer.stop() == 0, producer.tail()
        first = int([line for line in producer.lines() if line.startswith("ack")][-30].split()[4])
        late = self.bus.worker("consume", "victim", 0, 30, f"worker.from={first}", *ON_VICTIM)
        assert late.wait() == 0, late.tail()
        self.victim_writer.wait_for_lines("ack", 30)
        self.exclusive_writer.wait_for_lines("ack", 1)
        return producer

    def expect_no_leak(self):
        pid = self.bus.busd.pid
        harness.until(
            lambda: open_fds(pid) <= self.fds + FDS_MARGIN,
            f"busd's descriptor count to return to about {self.fds}",
            detail=lambda: f"{open_fds(pid)} now",
        )
        if not harness.SANITIZED:
            now = rss_kib(pid)
            assert now <= self.rss + RSS_MARGIN_KIB, (self.rss, now)

    def end(self):
        victims = (self.victim_reader, self.victim_writer, self.exclusive_writer)
        for worker in (self.writer, self.reader, *victims):
            status = worker.stop()
            assert status == 0, f"{worker.name} exited with {status}\n{worker.tail()}"
        history.expect_valid([self.writer], self.bus.read_all("other"), readers=[self.reader])
        assert self.bus.stop() == 0, self.bus.busd.tail()
        errors = self.bus.busd.err()
        assert "ERROR: " not in errors and "runtime error" not in errors, errors[-4000:]
        self.bus.expect_restart()


def test_reader_cannot_write():
    """A consumer cannot write.

    The kernel enforces that a consumer's descriptors are read-only."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        reader = fixture.attack("reader", 1)
        assert reader.wait() == 0, reader.tail()
        tries = {}
        for line in reader.lines():
            if line.startswith("fd "):
                words = line.split()
                tries[int(words[1])] = {k: int(v) for k, v in zip(words[2::2], words[3::2])}
        assert len(tries) >= 3, reader.tail()
        for fd, got in tries.items():
            if fd == 1:  # the doorbell, which every client can write
                assert got["ftruncate"] == errno.EPERM, got
                continue
            assert got["mmap"] == errno.EACCES, (fd, got)
            assert got["mprotect"] == errno.EACCES, (fd, got)
            assert got["ftruncate"] in (errno.EINVAL, errno.EBADF), (fd, got)
            assert got["pwrite"] == errno.EBADF, (fd, got)
            if os.geteuid() == 0:  # otherwise the client is busd's own user and owns the files
                assert got["reopen"] == errno.EACCES, (fd, got)
        fixture.expect_alive()
        fixture.end()


# For each mode of hostile.c: its rounds, and whether it corrupts the control page.
ATTACKS = {
    "control": (40, True),
    "words": (60, True),
    "bell": (15, False),
    "data": (15, False),
    "batches": (15, False),
    "everything": (40, True),
    "sizes": (40, True),
    "locks": (15, False),
    "bias": (30, False),
    "kick": (15, False),
    "silent": (300, False),
    "frames": (600, False),
    "leave": (4, False),
    "rights": (20, False),
}


@pytest.mark.parametrize("mode", ATTACKS)
def test_attack(mode):
    """The partition recovers from the attack '{mode}', and no other is affected."""
    rounds, corrupting = ATTACKS[mode]
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        attacker = fixture.attack(mode, rounds)
        assert attacker.wait() == 0 and f"done {mode}" in attacker.out(), (
            attacker.tail() + bus.busd.tail()
        )
        fixture.expect_alive()
        fixture.expect_repair()
        if corrupting:
            assert bus.generations() != fixture.generations, "nothing was repaired"
        fixture.expect_no_leak()
        fixture.end()
        # The other partition's records are also intact on disk.
        history.expect_valid([fixture.writer], bus.read_all("other"))


def partitions_read(reader, producer_id):
    """Returns the partitions in which a consumer has read a record of that producer."""
    reads = [line.split() for line in reader.lines() if line.startswith("read")]
    return {words[1] for words in reads if words[3] == str(producer_id)}


# For each mode: its rounds, and what busd must log, if the attack is sure to be noticed.
SOLE_WRITER_ATTACKS = {
    "batches": (24, "invalid batch"),
    "control": (8, "is corrupt"),
    "field": (32, "is corrupt"),
    "everything": (8, "is corrupt"),
    "sizes": (16, ""),
    "locks": (4, ""),
    "bias": (8, ""),
    "offline": (2, "is corrupt"),
}


@pytest.mark.root
@pytest.mark.parametrize("mode", SOLE_WRITER_ATTACKS)
def test_attack_by_sole_writer(mode):
    """The attack '{mode}' by a sole writer causes no error in a reader or in another writer."""
    rounds, logged = SOLE_WRITER_ATTACKS[mode]
    with harness.Bus() as bus:
        bus.start()
        os.chmod(bus.directory, 0o755)
        writers = f"access.write=self,user:{harness.NOBODY}"
        bus.busctl("topic", "create", "victim", "-p", rounds, "--memory", "1m", "-c", writers)

        def start_reader(*settings):
            every = ("worker.partition=-1", "auto.offset.reset=earliest")
            return bus.worker("consume", "victim", 0, 0, *every, *settings)

        readers = [start_reader(), start_reader("check.crcs=false")]
        harness.until(lambda: len(bus.generations()) >= rounds, "the readers to attach")
        attacker = start_attack(bus, mode, rounds, partitions=rounds)
        assert attacker.wait() == 0, attacker.tail() + bus.busd.tail()
        readers.append(start_reader())
        bus.busd.wait_for_line(logged)

        for partition in range(rounds):
            producer = bus.worker("produce", "victim", 3, 1, f"worker.partition={partition}")
            assert producer.wait() == 0 and producer.count("ack") == 1, producer.tail()
        for reader in readers:
            reader.until(lambda r: len(partitions_read(r, 3)) == rounds, "each of those records")
            assert reader.stop() == 0 and reader.count("error") == 0, reader.tail()

        bus.busctl("consume", "-e", "--json", "victim")
        bus.expect_restart()


def test_flood_then_disconnect():
    """busd does not work through the 200,000 queries of a client that has already exited."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        with bus.paused():
            assert fixture.attack("silent", 10).wait() == 0
        fixture.expect_alive()
        fixture.expect_no_leak()
        fixture.end()


def test_recycling_victim():
    """A reader can only delay the recycling of segments, and a writer cannot stop it for good."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus, recycles=True)
        attacker = fixture.attack("pins", 500)
        fixture.victim_writer.wait_for_lines("ack", 150)
        fixture.victim_reader.wait_for_lines("read", 20)
        assert attacker.alive() or attacker.wait() == 0, attacker.tail()
        attacker.kill()
        for worker, word in ((fixture.victim_writer, "fail"), (fixture.victim_reader, "torn")):
            assert worker.count(word) == worker.count("error") == 0, worker.tail()
        assert bus.generations() == fixture.generations, bus.busd.tail()
        for mode in ("sizes", "data"):
            assert fixture.attack(mode, 10).wait() == 0
        fixture.expect_alive()
        fixture.victim_writer.wait_for_lines("ack", 60)
        directory = bus.shm_directories()[0] / "victim-0"
        harness.until(lambda: not list(directory.glob("retired-*")), "the files to be freed")
        fixture.expect_no_leak()
        fixture.end()


def test_marked_offline():
    """A partition marked offline rejects writes until busd restarts, and keeps all flushed
    records."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        strict = bus.worker("produce", "victim", 4, 0, "acks=all", "worker.pause_us=1000")
        strict.wait_for_lines("ack", 20)
        attacker = fixture.attack("offline", 1)
        assert attacker.wait() == 0, attacker.tail()
        strict.wait_for_lines("fail", 3)
        assert "victim-0: the partition is offline" in strict.out(), strict.tail()
        bus.busd.wait_for_line("victim-0: partition is offline.*until busd restarts")
        fixture.expect_alive()
        producers = [
            strict,
            fixture.victim_writer,
            fixture.exclusive_writer,
            fixture.expect_repair(),
        ]
        strict.wait_for_lines("ack", 20)
        for producer in producers:
            assert producer.stop() == 0, producer.tail()
        violations = history.check(producers, bus.read_all("victim"))
        assert not violations, violations[:20]
        fixture.end()


def test_killed_during_attack():
    """The attacker is repeatedly killed in the middle of an attack."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        for mode in ("everything", "locks", "silent", "frames", "sizes"):
            attacker = fixture.attack(mode, 1000000)
            fixture.writer.wait_for_lines("ack", 30)
            attacker.kill()
        fixture.expect_alive()
        fixture.expect_repair()
        fixture.expect_no_leak()
        fixture.end()


def test_restart_during_attack():
    """busd restarts during an attack.

    busd is killed and restarted during an attack, and must not trust the state it finds."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus)
        for mode in ("everything", "sizes"):
            attacker = fixture.attack(mode, 1000000)
            fixture.writer.wait_for_lines("ack", 30)
            bus.kill()
            bus.start()
            fixture.writer.wait_for_lines("ack", 30)
            attacker.kill()
        fixture.expect_alive()
        fixture.expect_repair()
        fixture.end()
