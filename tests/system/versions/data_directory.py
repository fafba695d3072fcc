# SPDX-License-Identifier: Apache-2.0
"""busd opens the data directory of each release, in data/, and does not touch a newer one. So does
busd_next, whose stored records have more fields; see next_messages.py and next_sources.py.

With SHMBUS_ARCHIVE=FILE, the case test_write_archive writes the archive of this version. Never
replace the archive of a release, and keep the checks true for all of them."""

import contextlib
import os
import re
import shutil
import struct
import sys

import harness
import pytest
import release_sample

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import meta_reader  # noqa: E402
import reader  # noqa: E402
from wire_client import batches, connection, fixture, txn  # noqa: E402

ARCHIVES = sorted(release_sample.DIRECTORY.glob("*.tar.xz"))
THIS, NEXT = harness.Bus.daemon, harness.BUILD / "tests/system/versions/busd_next"
NEWER = 9  # a version that no format has


def produce_once(bus, value):
    """Sends the first batch of an idempotent producer, and returns its offset."""
    batch = batches.build([(0, None, value, [])], ProducerId=7, ProducerEpoch=0, BaseSequence=0)
    with connection.Client(bus.socket) as client:
        return fixture.produce(client, "once", batch, acks=-1)["BaseOffset"]


def fill(bus):
    bus.busctl("topic", "create", "events", "ledger", "trimmed", "once", "-c", "retention.ms=30d")
    bus.busctl("produce", "trimmed", stdin="".join(f"{n}\n" for n in range(100)))
    bus.busctl("consume", "-G", "slow", "-c", 1, "trimmed")
    bus.busctl("topic", "delete-records", "-y", "trimmed", "--before", "offset", 60)
    assert produce_once(bus, b"first") == 0
    bus.busctl("topic", "create", "volatile", "-c", "storage.type=memory")
    bus.busctl("produce", "volatile", stdin="lost\n")
    shutil.rmtree(bus.memory_partition_dir("volatile"))
    bus.wait_problem("data_loss")
    bus.busctl("produce", "events", stdin="a\nb\n")
    bus.busctl("consume", "-G", "billing", "-e", "events")
    bus.busctl("produce", "--compression", "zstd", "events", stdin="c" * 1000 + "\n")
    bus.busctl("topic", "create", "prices", "-c", "cleanup.policy=compact")
    bus.busctl("produce", "-k", ":", "prices", stdin="tea:2\ncake:4\ntea:3\n")
    bus.busctl("topic", "compact", "prices")
    bus.busctl("queue", "create", "jobs", "-c", "share.delivery.count.limit=1")
    bus.busctl("produce", "jobs", stdin="done\ndead\n")
    bus.busctl("work", "-c", 2, "jobs", "--", "grep", "done")
    bus.busctl("consume", "-c", 1, "jobs.dead")
    bus.busctl("produce", "jobs", stdin="waiting\n")
    release_sample.add_jobs_and_table(bus)
    bus.busctl("user", "add", "anna", stdin="a long secret\n")
    bus.busctl("acl", "add", "-x", "anna", "-t", "events", "-o", "read")
    with connection.Client(bus.socket) as client:
        producers = [txn.start(client, name, txn.V2) for name in ("committed", "aborted", "open")]
        for producer in producers:
            producer.send("ledger", producer.name)
        assert producers[0].commit() == producers[1].abort() == 0


def test_write_archive():
    """Writes the archive of this version."""
    path = os.environ["SHMBUS_ARCHIVE"]
    with harness.Bus(settings={"offsets.topic.num.partitions": 1}) as bus:
        bus.start(preexec=harness.fake_reboot(bus.directory))  # so no test runs in the same boot
        fill(bus)
        assert bus.stop() == 0, bus.busd.tail()
        bus.remove_shared_memory()
        release_sample.pack(path, bus.directory, "data")


test_write_archive.__test__ = "SHMBUS_ARCHIVE" in os.environ  # it is collected only on request


@contextlib.contextmanager
def unpacked(archive):
    with harness.Bus() as bus:
        release_sample.unpack(archive, bus.directory)
        yield bus


def tables(bus):
    return meta_reader.Environment(bus.data / "meta/data.mdb").tables


def hand_written_versions(bus):
    """Returns the highest version of each kind of record that next_sources.py changes."""
    meta = tables(bus)
    raft = meta_reader.Environment(bus.data / "raft/data.mdb").tables["log"]
    return {
        "rows": max(value[4] for key, value in meta["rows"].items() if key != b"x"),
        "applied index": meta["rows"][b"x"][4],
        "producers": max(value[4 + 24] for value in meta["producers"].values()),
        "Raft's state": raft[bytes(8)][4],
        "last record": raft[max(key for key in raft if key[0] == 0)][4 + 25],
        "backup": int((bus.data / "meta/backup").read_text().split()[1]),
        "clock": int((bus.data / "clock").read_text().split()[0]),
        "cleaner": int((bus.data / "topics/prices-0/cleaner-checkpoint").read_text().split()[0]),
        "transactions": (bus.data / "topics/ledger-0/transaction-checkpoint").read_bytes()[7],
    }


def opens(archive, program, new_formats=False):
    """Runs `program` on the archive, and then this version on what that has stored. With
    `new_formats`, there is no way back, so `program` runs again."""
    with unpacked(archive) as bus:
        env = release_sample.environment(bus)
        version_row = tables(bus)["rows"].get(b"V")  # metadata.version 1 has none
        bus.settings["metadata.version.max"] = 2 if version_row else 1
        if new_formats:
            env["SHMBUS_NEW_FORMATS"] = "1"
            raised = {kind: version + 1 for kind, version in hand_written_versions(bus).items()}

        def words(*arguments, stdin=None):
            return bus.busctl(*arguments, stdin=stdin, env=env).stdout.split()

        def start(daemon):
            bus.daemon = daemon
            bus.start(env=env)
            assert words("consume", "-e", "events") == ["a", "b", "c" * 1000]
            assert words("consume", "-e", "trimmed") == [str(n) for n in range(60, 100)]
            assert words("consume", "-e", "-f", "%o:%k:%s\n", "prices") == ["1:cake:4", "2:tea:3"]
            assert words("consume", "-e", "jobs.dead") == ["dead"]
            assert "anna" in words("user", "list") and "events" in words("acl", "list")
            assert "volatile-0 (another program" in bus.problem("data_loss")
            assert produce_once(bus, b"first") == 0
            release_sample.expect_jobs_and_table(bus, env)

        def stop():
            problems = bus.json("status")[0]["problems"]
            assert not any(harness.NOT_LOADED.search(each["check"]) for each in problems), problems
            assert "trimmed" not in str(problems), problems
            assert bus.stop() == 0, bus.busd.tail()
            assert not re.search("corrupt|rebuild", bus.busd.err()), bus.busd.tail()
            bus.remove_shared_memory()

        start(program)
        assert words("consume", "-G", "billing", "-e", "events") == ["c" * 1000]
        assert words("work", "-c", 1, "jobs", "--", "cat") == ["waiting"]
        states = {row["transactional_id"]: row["state"] for row in bus.json("transaction", "list")}
        expected = {"committed": "CompleteCommit", "aborted": "CompleteAbort", "open": "Ongoing"}
        assert states == expected, states
        with connection.Client(bus.socket) as client:
            txn.start(client, "open", txn.V2)  # aborts the open transaction
        words("produce", "ledger", stdin="new\n")
        assert words("consume", "-c", 2, "ledger") == ["committed", "new"]
        words("produce", "jobs", stdin="later\n")
        words("topic", "compact", "prices")
        words("config", "set", "-t", "trimmed", "retention.ms=77d")
        stop()

        # The field that busd_next adds to a checkpoint repeats the topic id.
        copies = [value.count(key[:16]) for key, value in tables(bus)["checkpoints"].items()]
        assert max(copies) == (2 if program == NEXT else 1), copies

        if new_formats:
            assert hand_written_versions(bus) == raised, (hand_written_versions(bus), raised)
            bus.daemon = THIS
            assert bus.launch(env=env).wait() == 1 and "newer" in bus.busd.err(), bus.busd.tail()

        start(program if new_formats else THIS)
        assert str(77 * 86400000) in str(bus.json("config", "list", "-t", "trimmed"))
        assert words("consume", "-G", "billing", "-e", "events") == []
        assert words("work", "-c", 1, "jobs", "--", "cat") == ["later"]
        assert words("consume", "-c", 2, "ledger") == ["committed", "new"]
        stop()

        if program == THIS:  # without the limit, it raises metadata.version
            assert tables(bus)["rows"].get(b"V") == version_row
            del bus.settings["metadata.version.max"]
            start(THIS)
            release_sample.expect_higher_epoch([bus], "events", env)
            stop()


@pytest.mark.parametrize("name", [archive.name for archive in ARCHIVES])
def test_opens_release(name):
    """busd opens {name}, and then has the newest metadata.version."""
    opens(release_sample.DIRECTORY / name, THIS)


def test_more_fields():
    """A busd with more fields opens the last release, and can go back."""
    opens(ARCHIVES[-1], NEXT)


def test_raised_formats():
    """A busd that raises each hand-written format opens the last release."""
    opens(ARCHIVES[-1], NEXT, new_formats=True)


def test_restores_metadata():
    """A busd that raises each hand-written format restores the metadata from its backup.

    The backup is read, and the identity is written, only if meta/data.mdb is missing."""
    with unpacked(ARCHIVES[-1]) as bus:
        bus.daemon, env = NEXT, {**release_sample.environment(bus), "SHMBUS_NEW_FORMATS": "1"}
        old = tables(bus)["identity"][b"identity"][4:]
        for is_missing in True, True, False:  # the old backup, the new one, the new identity
            if is_missing:
                (bus.data / "meta/data.mdb").unlink()
            bus.start(env=env)
            assert "anna" in bus.busctl("user", "list").stdout
            assert bus.stop() == 0, bus.busd.tail()
            assert tables(bus)["identity"][b"identity"][4:-1] == bytes([old[0] + 1]) + old[1:]


def snapshot(directory):
    paths = directory, *directory.rglob("*")
    return {path: (path.stat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in paths}


def rejects_format(version, hint):
    with unpacked(ARCHIVES[-1]) as bus:
        path = bus.data / "format"
        path.write_text(re.sub(r"\d+", version, path.read_text(), count=1) + "an unknown line\n")
        before = snapshot(bus.data)
        harness.expect_failure(bus.run(*bus.command()), 1, str(bus.data), version, hint)
        changed = {path for path, _ in before.items() ^ snapshot(bus.data).items()}
        assert not changed, changed


def test_newer_format():
    """A newer format is rejected, and left unchanged."""
    rejects_format("999", "upgrade busd")


def test_development_format():
    """The format of a development version is rejected, and left unchanged."""
    rejects_format("2", "new data directory")


def make_newer(content, at):
    """Returns `content` with another version in the byte `at`, and with one more field."""
    return content[:at] + bytes([NEWER]) + content[at + 1 :] + b"7\n"


def expect_too_new(bus, topic):
    """Expects that busd does not start or, with a topic, that it does not write to that."""
    env, words = release_sample.environment(bus), f"format version {NEWER}"
    if topic:
        bus.start(env=env)
        batch = batches.build([(0, b"k", b"v", [])], ProducerId=7, ProducerEpoch=0, BaseSequence=1)
        with connection.Client(bus.socket) as client:
            response = fixture.produce(client, topic, batch, acks=-1)
        assert response["ErrorCode"] != 0 and words in response["ErrorMessage"], response
        assert bus.stop() == 0, bus.busd.tail()
    else:
        assert bus.launch(env=env).wait() == 1 and words in bus.busd.err(), bus.busd.tail()
    assert "corrupt" not in bus.busd.err(), bus.busd.tail()


def rejects_newer_value(table, prefix=b"", at=1, topic=None):
    with unpacked(ARCHIVES[-1]) as bus:
        path = bus.data / "meta/data.mdb"
        data = path.read_bytes()
        for key, value in tables(bus)[table].items():
            if key.startswith(prefix):
                content = make_newer(value[4:], at)[: len(value) - 4]  # the page has no more room
                crc = struct.pack(">I", reader.crc32c(key + content))
                data = data.replace(value, crc + content)
        path.write_bytes(data)

        before = tables(bus)[table]
        expect_too_new(bus, topic)
        assert tables(bus)[table].items() >= before.items()  # the move of a job may add one


def rejects_newer_file(name, change, topic=None):
    with unpacked(ARCHIVES[-1]) as bus:
        path = bus.data / name
        content = change(path.read_bytes())
        path.write_bytes(content)
        expect_too_new(bus, topic)
        assert path.read_bytes() == content


def newer_binary(content, at=1, crc_bytes=4):
    content = make_newer(content[:-crc_bytes], at)
    return content + reader.crc32c(content).to_bytes(crc_bytes, "big")


def newer_text(content):
    content = b"%d%smore 1\n" % (NEWER, content[1:-9])
    return content + b"%08x\n" % reader.crc32c(content)


def test_rejects_newer_records():
    """A newer record of any kind is an error, and is kept."""
    rejects_newer_value("identity", at=0)
    rejects_newer_value("rows", b"t", at=0)
    rejects_newer_value("checkpoints")
    for kind in b"012345":
        rejects_newer_value("offsets", bytes([kind]))
    rejects_newer_value("producers", at=24, topic="once")

    rejects_newer_file("clock", newer_text)
    rejects_newer_file("meta/data-loss", newer_binary)
    rejects_newer_file("meta/loss-marks", newer_binary)
    rejects_newer_file("topics/prices-0/cleaner-checkpoint", newer_text, "prices")
    rejects_newer_file(
        "topics/ledger-0/transaction-checkpoint", lambda old: newer_binary(old, 7, 8), "ledger"
    )


def test_keeps_newer_backup():
    """A newer backup of the metadata is an error, and is kept."""
    with unpacked(ARCHIVES[-1]) as bus:
        path, content = bus.data / "meta/backup", b"shmbus-metadata %d\n" % NEWER
        content += b"end %08x\n" % reader.crc32c(content)
        path.write_bytes(content)
        bus.start(env=release_sample.environment(bus))
        assert bus.stop() == 0 and "backup: written by a newer" in bus.busd.err(), bus.busd.tail()
        assert path.read_bytes() == content


def test_verify_distrusts_checkpoint():
    """`log verify` uses no newer or corrupt transaction checkpoint."""
    with unpacked(ARCHIVES[-1]) as bus:
        path = bus.data / "topics/ledger-0/transaction-checkpoint"
        content = path.read_bytes()

        path.write_bytes(newer_binary(content, 7, 8))
        done = bus.busctl("log", "verify", path.parent, check=False)
        assert done.returncode == 1 and "needs a newer busctl" in done.stderr, done

        # With this count of entries, the sound index would seem to lack its aborts.
        path.write_bytes(content[:16] + bytes(8) + content[24:])
        assert "was not checked" in bus.busctl("log", "verify", path.parent).stderr


def test_flipped_version():
    """A flipped bit in a version is only corruption."""
    with unpacked(ARCHIVES[-1]) as bus:
        path, env = bus.data / "topics/prices-0/cleaner-checkpoint", release_sample.environment(bus)
        path.write_bytes(b"1" + path.read_bytes()[1:])
        bus.start(env=env)
        assert bus.busctl("consume", "-e", "prices", env=env).stdout.split() == ["4", "3"]
        bus.busd.wait_for_line("cleaner-checkpoint is corrupt")


def test_lost_checkpoint():
    """Deleted records stay deleted without the checkpoint."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="a\nb\nc\n")
        bus.busctl("topic", "delete-records", "-y", "t", "--before", "offset", 2)
        assert bus.stop() == 0, bus.busd.tail()

        def expect_trimmed():
            bus.start()
            assert bus.busctl("consume", "-e", "t").stdout == "c\n"
            assert bus.stop() == 0, bus.busd.tail()

        path = bus.data / "meta/data.mdb"
        for value in tables(bus)["checkpoints"].values():
            path.write_bytes(path.read_bytes().replace(value, bytes([value[0] ^ 1]) + value[1:]))
        expect_trimmed()
        assert "t-0: the recovery checkpoint is corrupt" in bus.busd.err(), bus.busd.tail()

        path.unlink()
        expect_trimmed()
