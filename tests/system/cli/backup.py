# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl backup`, `restore` and `cluster log` with a single broker."""

import contextlib
import os
import re
import shutil
import signal
import struct
import time

import cluster_load
import harness
import pytest
import small_disk

HISTORY = "__cluster_metadata"
PASSWORD = "a long password"
WORDS = ["first", "middle", "last"]
FIRST_SEGMENT = f"{0:020}.log"
MIB = 1 << 20


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={"listeners": "127.0.0.1:0", "log.retention.ms": "90d"}) as shared:
        shared.start()
        yield shared


@pytest.fixture
def backup(bus):
    """The path of the backup that the first step makes."""
    return bus.directory / "backup"


def records(bus, topic):
    rows = bus.json("consume", "-e", topic)
    return sorted(rows, key=lambda row: (row["partition"], row["offset"]))


def bounds(bus, topic):
    return [(row["start_offset"], row["end_offset"]) for row in bus.partitions(topic)]


def commits(bus, group):
    (state,) = bus.json("group", "describe", group)
    return {(row["topic"], row["partition"]): row["committed"] for row in state["partitions"]}


def fill(bus):
    compacted = ("-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1")
    bus.busctl("topic", "create", "plain", "-p", 3, "-c", "retention.ms=-1")
    bus.busctl("topic", "create", "prices", *compacted)
    bus.busctl("topic", "create", "trimmed", "-p", 2)
    bus.busctl("topic", "create", "volatile", "-c", "storage.type=memory")
    lines = "".join(f"k{i}:v{i}\n" for i in range(50))
    bus.busctl("produce", "-k", ":", "-H", "a=b", "--compression", "zstd", "plain", stdin=lines)
    for line in ("tea:1", "cake:2", "cake:3", "jam:4", "jam:5"):
        bus.busctl("produce", "-k", ":", "prices", stdin=line)
    bus.busctl("topic", "compact", "prices")
    for partition in (0, 0, 1):
        bus.busctl("produce", "-p", partition, "trimmed", stdin="x\n")
    bus.busctl("topic", "delete-records", "trimmed", "--before", "offset", 1, "--yes")
    bus.busctl("topic", "create", "cut")
    bus.busctl("produce", "--compression", "zstd", "cut", stdin=lines)
    bus.busctl("topic", "delete-records", "cut", "--before", "offset", 20, "--yes")
    bus.busctl("consume", "-G", "readers", "-o", "beginning", "-c", 20, "plain")
    bus.busctl("acl", "add", "-x", "anna", "-t", "guarded", "-o", "read")
    bus.busctl("user", "add", "anna", "-f", "-", stdin=PASSWORD + "\n")
    bus.busctl("config", "set", "num.partitions=5")


@pytest.mark.step
def test_round_trip(bus, backup):
    """A restored bus has the records, offsets and metadata."""
    fill(bus)
    bus.busctl("backup", backup)
    assert backup.stat().st_mode & 0o077 == 0
    with harness.Bus() as new:
        new.busctl("restore", backup, new.data)

        # The directory states its version before any busd has opened it.
        stamp = (new.data / "format").read_text()
        assert stamp.split()[:2] == (bus.data / "format").read_text().split()[:2], stamp
        (new.data / "format").write_text("shmbus-data 99\n")
        harness.expect_failure(new.busctl("log", "verify", new.data, check=False), 1, "version 99")
        (new.data / "format").write_text(stamp)

        new.start()
        assert "restored backup" in new.busd.err(), new.busd.tail()
        assert "was missing" not in new.busd.err(), new.busd.tail()
        for topic in ("plain", "prices", "trimmed"):
            assert records(new, topic) == records(bus, topic) != [], topic
            assert bounds(new, topic) == bounds(bus, topic), topic
        assert records(new, "cut") == records(bus, "cut") != []
        for command in (("topic", "list"), ("acl", "list"), ("user", "list")):
            names = [[next(iter(row.values())) for row in b.json(*command)] for b in (bus, new)]
            assert names[0] == names[1] != [], names
        assert commits(new, "readers") == commits(bus, "readers") != {}
        described = cluster_load.call(
            new, "DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": "prices"}]
        )
        settings = {row["Name"]: row["Value"] for row in described["Results"][0]["Configs"]}
        assert settings["retention.ms"] == "7776000000"  # from the original's command line
        ids = {b.json("cluster", "status", check=False)[0]["cluster_id"] for b in (bus, new)}
        assert len(ids) == 2, ids

        before = bounds(bus, "trimmed")
        new.busctl("produce", "-p", 1, "trimmed", stdin="new\n")
        new.busctl("topic", "create", "fresh")
        new.kill()
        new.start()
        assert len(new.partitions("fresh")) == 5
        assert bounds(new, "trimmed") == [(1, 2), (1, 2)] and bounds(bus, "trimmed") == before
        assert records(new, "prices") == records(bus, "prices")
        new.busctl("log", "verify", new.data / "topics")


@pytest.mark.step
def test_corrupt_backup(bus, backup):
    """An incomplete or corrupt backup is recognized."""
    bus.busctl("restore", "--verify", backup)
    harness.expect_failure(bus.busctl("backup", backup, check=False), 1, "is not empty")
    harness.expect_failure(bus.busctl("restore", backup, bus.data, check=False), 1, "is not empty")
    segment = "topics/plain-0/00000000000000000000.log"

    def flip(path):
        data = bytearray(path.read_bytes())
        data[7] ^= 1  # in a segment, this is the offset, which no batch's CRC covers
        path.write_bytes(data)

    for name, spoil, words in (
        ("manifest", os.unlink, "manifest is missing"),
        ("manifest.copy", flip, "manifest.copy has a wrong checksum"),
        ("manifest", flip, "manifest has a wrong checksum"),
        ("metadata", flip, "metadata has a wrong checksum"),
        (segment, flip, "wrong checksum"),
        (segment, lambda path: os.truncate(path, 0), "wrong size"),
        (segment, os.unlink, "is missing"),
    ):
        copy = bus.directory / "corrupt"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(backup, copy)
        spoil(copy / name)
        done = bus.busctl("restore", "--verify", copy, check=False)
        assert done.returncode == 1 and words in done.stderr, done
    with harness.Bus() as new:
        for path in copy.glob("metadata*"):
            flip(path)
        done = new.busctl("restore", copy, new.data, check=False)
        assert done.returncode == 1 and "no intact copy" in done.stderr, done
        assert not new.data.exists()

        killed = new.environment(fault=f"after:open@data/{segment}:1:kill")
        assert new.busctl("restore", backup, new.data, check=False, env=killed).returncode == -9
        new.launch()
        assert new.busd.wait() == 1 and "did not finish" in new.busd.err(), new.busd.tail()
    for path in copy.glob("manifest*"):
        path.unlink()
    for path, words in (
        (copy, "incomplete"),
        (bus.directory / "mnoday", "mnoday does not exist"),
        (backup / "manifest", "is not a directory"),
    ):
        done = bus.busctl("restore", "--verify", path, check=False)
        harness.expect_failure(done, 1, words)
        assert "log verify" not in done.stderr, done


@pytest.mark.step
def test_backup_as_data_directory(backup):
    """busd does not start on a copy of a backup."""
    with harness.Bus() as new:
        shutil.copytree(backup, new.data)
        before = listing(new.data)
        harness.expect_failure(new.run(*new.command()), 1, "contains a backup", "busctl restore")
        assert listing(new.data) == before


def listing(directory):
    return sorted(str(path.relative_to(directory)) for path in directory.rglob("*"))


def start_stopped(bus, *arguments):
    """Starts a copy to the last argument, which stops when it has created its first segment."""

    def allow_signals():
        for number in signal.SIGINT, signal.SIGHUP:
            signal.signal(number, signal.SIG_DFL)

    command = [bus.program("busctl"), "--socket", bus.socket, *arguments]
    env = bus.environment(fault=f"after:open@{arguments[-1]}/topics/:2:stop")
    process = bus.spawn(command, arguments[0], env=env, preexec=allow_signals)
    process.wait_stopped()
    return process


@pytest.mark.step
def test_failed_copies(bus, backup):
    """A failed copy removes what it wrote, and nothing else."""
    target = bus.directory / "target"
    for command in ("backup", target), ("restore", backup, target):
        for fault in f"write@{target}/topics:3:ENOSPC", f"rename@{target}:2:EIO":
            done = bus.busctl(*command, check=False, env=bus.environment(fault=f"before:{fault}"))
            harness.expect_failure(done, 1, "copy was removed")
            assert not target.exists(), listing(target)

        # The directory was there before, and another program adds a file during the copy.
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            (target / "lost+found").mkdir(0o700, parents=True)
            process = start_stopped(bus, *command)
            (target / "topics/notes").touch()
            process.signal(number)
            process.signal(signal.SIGCONT)
            assert process.wait() == 1 and "interrupted" in process.err(), process.tail()
            assert listing(target) == ["lost+found", "topics", "topics/notes"]
            shutil.rmtree(target)


@pytest.mark.step
def test_missing_parents(bus, backup):
    """A restore creates the parents of its directory, and a backup asks for them."""
    home = bus.directory / "home"
    home.mkdir()
    target = home / ".local/state/shmbus"
    done = bus.busctl("backup", target, check=False)
    harness.expect_failure(done, 1, f"{target.parent} does not exist", "mounted", "mkdir -p")

    failing = bus.environment(fault=f"before:write@{target}/topics:3:ENOSPC")
    done = bus.busctl("restore", backup, target, check=False, env=failing)
    harness.expect_failure(done, 1, "copy was removed")
    assert home.exists() and listing(home) == []

    bus.busctl("restore", backup, target)
    assert (target / "format").exists() and target.stat().st_mode & 0o077 == 0


@pytest.mark.step
def test_history(bus):
    """Cluster log shows the changes, also after a crash."""
    bus.busctl("topic", "alter", "plain", "-c", "retention.ms=12345678")
    bus.busctl("topic", "delete", "volatile")
    rows = bus.json("cluster", "log")
    text = bus.busctl("cluster", "log").stdout
    for words in (
        "topic plain created with 3 partitions",
        "topic plain altered: retention.ms=12345678",
        "topic volatile deleted",
        "broker settings altered: num.partitions=5",
        "ACL added",
        "user anna: SCRAM-SHA-256 password set\n",
    ):
        assert words in text, text
    assert [row["offset"] for row in records(bus, HISTORY)] == [row["offset"] for row in rows]
    assert HISTORY not in [row["topic"] for row in bus.json("topic", "list")]
    harness.expect_failure(bus.busctl("produce", HISTORY, stdin="x\n", check=False), 1, HISTORY)

    bus.kill()
    with open(bus.data / "meta/history", "ab") as file:
        file.write(b"\0\0\0\0\0\0\1\0\0\0\1\0 a torn batch")
    bus.start()
    follower = bus.spawn(
        [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "cluster", "log", "-f"],
        "follower",
        env=bus.environment(),
    )
    follower.wait_for_line("topic volatile deleted")
    bus.busctl("topic", "create", "later")
    follower.wait_for_line("topic later created")
    assert follower.stop() == 0, follower.tail()
    assert bus.json("cluster", "log")[:-1] == rows


@pytest.mark.needs("kcat")
@pytest.mark.step
def test_history_with_kcat(bus):
    """kcat reads __cluster_metadata."""
    address = "{}:{}".format(*bus.kafka()[0])
    done = bus.run("kcat", "-b", address, "-C", "-e", "-t", HISTORY, "-f", "%o %k\n")
    expected = [f"{row['offset']} {row['type']}" for row in bus.json("cluster", "log")]
    assert done.stdout.splitlines() == expected, done
    assert HISTORY not in bus.run("kcat", "-b", address, "-L").stdout


@pytest.mark.root
def test_unauthorized(bus):
    """Other users get no backup, and the history only with an ACL."""
    bus.directory.chmod(0o755)

    def run(*arguments):
        command = (bus.program("busctl"), "--socket", bus.socket, *arguments)
        return bus.run(*command, preexec=harness.drop_root)

    harness.expect_failure(run("backup", bus.directory / "stolen"), 1, "not authorized")
    harness.expect_failure(run("cluster", "log"), 1, "not authorized")
    bus.busctl("acl", "add", "-x", "nobody", "-t", "*", "-o", "read")
    harness.expect_failure(run("cluster", "log"), 1, "not authorized")
    bus.busctl("acl", "add", "-x", "nobody", "-C", "-o", "describe")
    assert "ACL added" in run("cluster", "log").stdout


def test_rotation(bus):
    """The history keeps only the newest changes.

    Each of these topics takes 1.4 kB of the history."""
    value = ",".join(f"{i}:1" for i in range(150))
    names = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")
    configs = [{"Name": name, "Value": value} for name in names]
    topics = [
        {"Name": f"{i:0>240}", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}
        for i in range(800)
    ]
    for at in range(0, len(topics), 100):
        cluster_load.call(bus, "CreateTopics", 5, Topics=topics[at : at + 100])
    created = [row["text"].split()[1] for row in bus.json("cluster", "log")]
    assert 300 < len(created) < len(topics), len(created)
    assert created == [topic["Name"] for topic in topics[-len(created) :]]
    assert sum(path.stat().st_size for path in bus.data.glob("meta/history*")) <= 1 << 20


def test_segments():
    """A backup keeps the boundaries of segments.

    The copy has the segments of the original, also with gaps between them."""
    with harness.Bus() as bus, harness.Bus() as new:
        bus.start()
        settings = "cleanup.policy=compact", "segment.bytes=1m", "max.message.bytes=100k"
        bus.busctl("topic", "create", "sparse", *(f"-c{setting}" for setting in settings))
        lines = "".join(f"{i if i % 50 < 40 else 'again'}:{'x' * 20000}\n" for i in range(200))
        bus.busctl("produce", "-k", ":", "sparse", stdin=lines)
        bus.busctl("topic", "compact", "sparse")
        bus.busctl("backup", bus.directory / "backup")
        new.busctl("restore", bus.directory / "backup", new.data)
        assert len(list(new.partition_dir("sparse").glob("0*.log"))) > 3

        new.start()
        assert records(new, "sparse") == records(bus, "sparse")
        assert len(records(new, "sparse")) == 161 and not new.problem("missing_records")
        new.busctl("log", "verify", new.data / "topics")


def test_deleted_topic():
    """A backup omits a topic that is deleted meanwhile.

    The backup is stopped in the first partition of a topic, which is then deleted."""
    with harness.Bus() as bus, harness.Bus() as new:
        bus.start()
        for topic in "doomed", "kept":
            bus.busctl("topic", "create", topic, "-p", 2)
            bus.busctl("produce", "-p", 0, topic, stdin="a\n")

        backup = bus.directory / "backup"
        command = [bus.program("busctl"), "--socket", bus.socket, "backup", backup]
        env = bus.environment(fault=f"after:open@doomed-0/{FIRST_SEGMENT}:1:stop")
        process = bus.spawn(command, "backup", env=env)
        process.wait_stopped()
        bus.busctl("topic", "delete", "doomed")
        process.signal(signal.SIGCONT)
        assert process.wait() == 0, process.tail()
        assert not list(backup.glob("topics/doomed-*/*"))

        new.busctl("restore", backup, new.data)
        new.start()
        assert [row["topic"] for row in new.json("topic", "list")] == ["kept"]
        assert records(new, "kept") == records(bus, "kept") != []


def test_recreated_topic():
    """A topic that is created again has a higher leader epoch, also after a crash or a restore."""

    def create(host):
        host.busctl("topic", "create", "t")
        return host.partitions("t")[0]["leader_epoch"]

    with harness.Bus() as bus:
        bus.start()
        epochs = []
        for ends in None, bus.stop, bus.kill:
            epochs.append(create(bus))
            bus.busctl("topic", "delete", "t")
            if ends:
                ends()
                bus.start()
        bus.busctl("backup", bus.directory / "backup")
        epochs.append(create(bus))
        assert epochs == [0, 1, 2, 3]

        def create_after_restore(seconds_behind):
            with harness.Bus() as new:
                new.busctl("restore", bus.directory / "backup", new.data)
                clock = new.directory / "clock"
                clock.write_bytes(struct.pack("=q", -seconds_behind))
                env = new.environment(extra={"LD_PRELOAD": str(harness.SHIM)})
                env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
                new.start(env={**env, "SHMBUS_WALL": str(clock)})
                return create(new)

        # The backup has no topic, and only the clock can exceed the epochs that came after it.
        assert create_after_restore(0) > 3
        assert create_after_restore(int(time.time()) - 86400) == 3


def flip_word(path, word):
    with open(path, "r+b") as file:
        file.seek(file.read().index(word.encode()))
        file.write(bytes([ord(word[0]) ^ 1]))


def values(bus, topic, *options):
    return bus.busctl("consume", "-e", *options, topic).stdout.split()


def fill_words(bus, *topics):
    bus.start()
    for topic in topics:
        bus.busctl("topic", "create", topic)
        for word in WORDS:
            bus.busctl("produce", topic, stdin=word)


def test_unreadable_records():
    """A backup omits and names what cannot be read.

    The topics of WORDS lose the record of their name, and "live" does while busd trusts it."""
    with harness.Bus() as bus, harness.Bus() as new:
        fill_words(bus, *WORDS, "live", "closed", "intact")
        assert bus.stop() == 0
        for word in WORDS:
            flip_word(bus.partition_dir(word) / FIRST_SEGMENT, word)
        shutil.rmtree(bus.partition_dir("closed"))
        bus.partition_dir("closed").touch()
        bus.start()
        assert values(bus, "live", "-o", 1) == WORDS[1:]
        flip_word(bus.partition_dir("live") / FIRST_SEGMENT, "middle")
        backup = bus.directory / "backup"
        done = bus.busctl("backup", backup, check=False)
        assert done.returncode == 3, done
        omitted = [f"{word}-0: offsets {i} to {i}" for i, word in enumerate(WORDS)]
        omitted += ["live-0: offsets 1 to 1", "closed-0: all records"]
        for text in (done.stderr, new.busctl("restore", backup, new.data).stderr):
            assert sorted(re.findall("not in the backup: (.*?: .*?):", text)) == sorted(
                omitted
            ), text
        new.start()
        for word in WORDS:
            assert values(new, word) == [other for other in WORDS if other != word]
            assert bounds(new, word)[0][1] == len(WORDS)
        assert values(new, "live") == ["first", "last"] and values(new, "intact") == WORDS
        assert values(new, "closed") == []


def test_partial_restore():
    """A restore keeps what is intact in a corrupt backup."""
    with harness.Bus() as bus, harness.Bus() as new:
        fill_words(bus, "flipped", "missing", "intact")
        backup = bus.directory / "backup"
        bus.busctl("backup", backup)
        flip_word(backup / "topics/flipped-0" / FIRST_SEGMENT, "middle")
        (backup / "topics/missing-0" / FIRST_SEGMENT).unlink()
        for name in ("manifest", "metadata"):
            flip_word(backup / name, "intact")
        done = new.busctl("restore", backup, new.data, check=False)
        assert done.returncode == 3 and done.stderr.count("is corrupt") == 4, done
        new.start()
        assert values(new, "intact") == WORDS and values(new, "flipped", "-o", 2) == ["last"]
        done = new.busctl("consume", "-e", "flipped", check=False)
        assert (done.returncode, done.stdout) == (1, "first\n"), done
        assert new.busctl("consume", "-e", "missing").stdout == ""
        new.wait_problem("missing_records")
        assert bounds(new, "flipped") == [(0, 3)] and bounds(new, "missing") == [(3, 3)]
        done = new.busctl("backup", new.directory / "second", check=False)
        assert done.returncode == 3 and "flipped-0: offset" in done.stderr, done


def produce_mib(bus, count):
    bus.busctl("produce", "readings", stdin=("x" * 65535 + "\n") * 16 * count)


def leave_free(disk, mib):
    with open(disk.ballast, "ab") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk.path).free - mib * MIB)


@small_disk.needs("tmpfs")
def test_too_little_space():
    """A copy that does not fit is rejected at once."""
    settings = {"data.full.policy": "delete"}
    with small_disk.bus_on_disk("tmpfs", 112 * MIB, settings) as (bus, disk):
        bus.busctl("topic", "create", "readings")
        produce_mib(bus, 36)

        def expect_no_space(*arguments):
            done = bus.busctl(*arguments, check=False)
            harness.expect_failure(done, 1, "the copy needs 37 MiB", "the bus on that disk needs")
            assert not arguments[-1].exists()

        # The records would fit a second time, but the bus would then have no space to go on.
        leave_free(disk, 40)
        expect_no_space("backup", disk.path / "monday")

        # A disk without a bus may be filled.
        (bus.directory / "other").mkdir()
        other = small_disk.Disk(bus.directory / "other", "tmpfs", 38 * MIB)
        with contextlib.closing(other):
            backup = other.path / "monday"
            bus.busctl("backup", backup)
            done = bus.busctl("backup", other.path / "tuesday", check=False)
            harness.expect_failure(done, 1, "the copy needs 37 MiB, but only 1 MiB are free")

            # A restore leaves space for the running bus, and else only for the new one.
            disk.empty()
            leave_free(disk, 50)
            expect_no_space("restore", backup, disk.path / "new")
            assert bounds(bus, "readings") == [(0, 36 * 16)]
            bus.kill()
            bus.busctl("restore", backup, disk.path / "new")

            shutil.rmtree(disk.path / "new")
            disk.empty()
            leave_free(disk, 46)
            expect_no_space("restore", backup, disk.path / "new")


@small_disk.needs("tmpfs")
def test_restore_to_a_smaller_disk():
    """A bus that is restored to a smaller disk keeps its records, and later deletes few at once."""
    settings = {"data.full.policy": "delete"}
    with harness.Bus() as old, small_disk.bus_on_disk("tmpfs", 64 * MIB, settings) as (new, disk):
        old.start()
        old.busctl("topic", "create", "readings")
        produce_mib(old, 32)
        backup = old.directory / "backup"
        old.busctl("backup", backup)
        assert max(path.stat().st_size for path in backup.rglob("*.log")) < 1.1 * MIB
        remove_bus(new)

        # The records and the reserve would fit, but busd would then delete some.
        leave_free(disk, 38)
        done = new.busctl("restore", backup, new.data, check=False)
        harness.expect_failure(done, 1, "the bus on that disk needs 12 MiB more")

        disk.empty()
        leave_free(disk, 45)
        new.busctl("restore", backup, new.data)
        new.start()
        produce_mib(new, 1)
        assert bounds(new, "readings") == [(0, 33 * 16)]

        produce_mib(new, 12)
        assert 0 < bounds(new, "readings")[0][0] <= 16 * 16


def remove_bus(bus):
    assert bus.stop() == 0
    bus.remove_shared_memory()
    shutil.rmtree(bus.data)


@small_disk.needs("tmpfs")
@pytest.mark.parametrize("policy", ["block", "delete"])
def test_restore_of_a_full_bus(policy):
    """A bus that has filled its disk can be restored to that disk."""
    with small_disk.bus_on_disk("tmpfs", 48 * MIB, {"data.full.policy": policy}) as (bus, _):
        bus.busctl("topic", "create", "readings")
        lines = ("x" * 65535 + "\n") * 16 * 50
        done = bus.busctl("produce", "readings", stdin=lines, check=False)
        assert (done.returncode == 0) == (policy == "delete"), done.stderr
        backup = bus.directory / "backup"
        bus.busctl("backup", backup)
        end = bounds(bus, "readings")[0][1]

        remove_bus(bus)
        bus.busctl("restore", backup, bus.data)
        bus.start()
        assert bounds(bus, "readings")[0][1] == end


@small_disk.needs("tmpfs")
def test_producers_need_the_space():
    """A backup gives way to producers.

    The backup fits at its start. Finishing it later would make busd delete records."""
    settings = {"data.full.policy": "delete"}
    with small_disk.bus_on_disk("tmpfs", 96 * MIB, settings) as (bus, disk):
        bus.busctl("topic", "create", "readings")
        produce_mib(bus, 24)
        process = start_stopped(bus, "backup", disk.path / "monday")
        produce_mib(bus, 32)

        process.signal(signal.SIGCONT)
        assert process.wait() == 1 and "which the bus needs" in process.err(), process.tail()
        assert not (disk.path / "monday").exists()
        produce_mib(bus, 8)
        assert bounds(bus, "readings") == [(0, 64 * 16)]
