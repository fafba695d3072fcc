# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl backup`, `restore` and `cluster log` with a single broker."""

import os
import re
import shutil
import signal

import cluster_load
import harness
import tap

HISTORY = "__cluster_metadata"
PASSWORD = "a long password"
WORDS = ["first", "middle", "last"]
FIRST_SEGMENT = f"{0:020}.log"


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


def round_trip(bus, backup):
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


def deleted_topic():
    """The backup is stopped in the first partition of a topic, which is then deleted."""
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


def corrupt_backup(bus, backup):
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
        new.launch()
        assert new.busd.wait() == 1 and "did not finish" in new.busd.err(), new.busd.tail()
    for path in copy.glob("manifest*"):
        path.unlink()
    harness.expect_failure(bus.busctl("restore", "--verify", copy, check=False), 1, "incomplete")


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


def unreadable_records():
    """The topics of WORDS lose the record of their name, and "live" does while busd trusts it."""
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
            assert sorted(re.findall("not in the backup: (.*?: .*?):", text)) == sorted(omitted), text
        new.start()
        for word in WORDS:
            assert values(new, word) == [other for other in WORDS if other != word]
            assert bounds(new, word)[0][1] == len(WORDS)
        assert values(new, "live") == ["first", "last"] and values(new, "intact") == WORDS
        assert values(new, "closed") == []


def partial_restore():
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


def history(bus):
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


def history_with_kcat(bus):
    address = "{}:{}".format(*bus.kafka()[0])
    done = bus.run("kcat", "-b", address, "-C", "-e", "-t", HISTORY, "-f", "%o %k\n")
    expected = [f"{row['offset']} {row['type']}" for row in bus.json("cluster", "log")]
    assert done.stdout.splitlines() == expected, done
    assert HISTORY not in bus.run("kcat", "-b", address, "-L").stdout


def unauthorized(bus):
    if os.geteuid() != 0:
        raise tap.Skip("acting as another user requires root")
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


def rotation(bus):
    """Each of these topics takes 1.4 kB of the history."""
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


with harness.Bus(settings={"listeners": "127.0.0.1:0", "log.retention.ms": "90d"}) as one:
    one.start()
    directory = one.directory / "backup"
    tap.run("a restored bus has the records, offsets and metadata", round_trip, one, directory)
    tap.run("an incomplete or corrupt backup is recognized", corrupt_backup, one, directory)
    tap.run("cluster log shows the changes, also after a crash", history, one)
    tap.run(f"kcat reads {HISTORY}", history_with_kcat, one, needs=["kcat"])
    tap.run("other users get no backup, and the history only with an ACL", unauthorized, one)
    tap.run("the history keeps only the newest changes", rotation, one)
tap.run("a backup omits a topic that is deleted meanwhile", deleted_topic)
tap.run("a backup omits and names what cannot be read", unreadable_records)
tap.run("a restore keeps what is intact in a corrupt backup", partial_restore)
tap.done()
