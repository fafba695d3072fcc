# SPDX-License-Identifier: Apache-2.0
"""The rules of <bus/table.h>, one by one. model.py combines them at random."""

import os
import pwd
import re
import shutil
import signal
import struct
import sys
import time

import cluster
import harness
import kafka_wire
import pytest
import table_client
import waiting
from generated import storing

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture  # noqa: E402

PROGRAM = harness.BUILD / "tests/system/table/table_client"
BUSCTL = harness.BUILD / "tools/busctl/busctl"
LONG_MS = 60_000


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, "listeners": "127.0.0.1:0"}) as shared:
        shared.start()
        yield shared


@pytest.fixture
def name(request):
    """The name of a table of the case's own."""
    return re.sub(r"\W", "-", request.node.name)


def handle(bus, name, *settings):
    return table_client.Client(bus, PROGRAM, name, *settings)


def create(bus, name, *options, **entries):
    """Creates a table, and returns a handle that has put the entries."""
    bus.busctl("table", "create", name, *options)
    writer = handle(bus, name)
    put(writer, **entries)
    return writer


def put(writer, **entries):
    for key, value in entries.items():
        writer.call("put", key, value)


def watching(bus, name, *settings):
    """Returns a handle whose watcher has got the entries."""
    reader = handle(bus, name, *settings)
    reader.drain()
    return reader


def fails(error, text=""):
    return pytest.raises(table_client.Failure, match=f"^{error} .*{text}")


def compact_away(bus, name, writer, key):
    """Compacts until the log has no record of a deleted key."""

    def is_removed():
        put(writer, filler="x")
        bus.busctl("topic", "compact", name)
        return key not in bus.busctl("consume", "-e", "-f", "%k\\n", name).stdout.split()

    harness.until(is_removed, "compaction to remove the tombstone")


def remove_tombstone(bus, name, writer, key):
    """Deletes a key, and removes its tombstone. That is in a segment that an idle reader has not
    mapped, not even as its next one."""
    for _ in range(2):
        put(writer, filler="x")
        bus.busctl("topic", "compact", name)
    writer.call("delete", key)
    compact_away(bus, name, writer, key)


# ---- reading and writing ----


def test_reads_and_writes(bus, name):
    """A handle reads its own writes and those of others. An empty value is not a deletion."""
    writer = create(bus, name, a="1", b="2", empty="")
    reader = handle(bus, name)
    assert list(reader.entries().items()) == [("a", "1"), ("b", "2"), ("empty", "")]

    put(writer, a="3")
    writer.call("delete", "b")
    writer.call("delete", "unknown")
    for each in writer, reader:
        assert [each.get(key) for key in ("a", "b", "empty")] == ["3", None, ""]
        assert each.call("count") == 2

    # The snapshot outlasts its table.
    assert list(reader.entries("close")) == ["empty", "a"]
    reader.close()
    writer.close()


def test_queued_writes(bus, name):
    """After a flush, a handle reads its queued writes."""
    writer = create(bus, name)
    writer.call("fill", 3000)
    assert writer.call("count") == 2999 and writer.get("2999") == "2999"
    assert handle(bus, name).entries() == writer.entries()


@pytest.mark.needs("strace")
@pytest.mark.unsanitized  # it makes system calls of its own
@pytest.mark.parametrize("options", [(), ("--ttl", "1h")], ids=["plain", "ttl"])
def test_no_system_calls(bus, name, options):
    """If nothing has changed, a read makes no system call, even with a descriptor."""
    reader = create(bus, name, *options, a="1")
    reader.call("await-fd", 0)
    reader.drain()
    reader.sync()

    path = bus.directory / f"{name}.strace"
    tracer = bus.spawn(["strace", "-o", path, "-p", reader.process.pid], "strace")
    tracer.wait_for_line("attached")
    reader.call("get-often", "a", 20_000)
    tracer.stop()

    # The program reads the command and writes the reply. It may request the next segment once, and
    # meet the lock of the descriptor's thread, which wakes a few times in a second.
    calls = re.findall(r"^(\w+)\(", path.read_text(), re.M)
    assert "read" in calls and len(calls) - calls.count("futex") < 8 and len(calls) < 200, calls


@pytest.mark.root
def test_read_only_user(bus, name):
    """A user who may only read can open, sync and watch a table."""
    writer = create(bus, name, "--ttl", "1h", "-c", "access.write=self", a="1")
    busctl = [bus.program("busctl"), "--socket", bus.socket, "table"]

    watcher = bus.spawn([*busctl, "watch", name], "watcher", preexec=harness.drop_root)
    put(writer, b="2")
    watcher.wait_for_line("^b\t2$")
    assert watcher.stop() == 0 and watcher.lines() == ["a\t1", "b\t2"] and not watcher.err()

    done = bus.run(*busctl, "put", name, "a", "2", preexec=harness.drop_root)
    harness.expect_failure(done, 1, "cannot write to table", "not authorized")


def test_settings_of_connection(bus, name):
    """The settings that a connection has for its other handles do not affect a table."""
    create(bus, name, a="1", b="2")
    settings = "consume.mode=latest group.id=g transactional.id=t auto.offset.reset=none acks=0"
    client = handle(bus, name, *settings.split())
    put(client, c="3")
    assert client.entries() == {"a": "1", "b": "2", "c": "3"}
    client.close()
    assert "g" not in bus.busctl("group", "list").stdout.split()


def test_fork(bus, name):
    """In a forked child, each call fails, and a close leaves the parent's handle intact."""
    client = create(bus, name, a="1")
    assert client.call("fork") == 0
    put(client, b="2")
    assert client.entries() == {"a": "1", "b": "2"}


# ---- records of other clients ----


def test_transactions(bus, name):
    """Only committed records count. A sync waits for an open transaction, and an open does not."""
    writer, reader = create(bus, name, a="1"), watching(bus, name)
    writer.call("begin", "a")
    writer.call("end", "abort")
    writer.call("begin", "b", "2")
    bus.busctl("table", "put", name, "c", "3")

    with fails("TIMED_OUT", "open transaction"):
        reader.call("sync", 50)
    assert reader.entries() == handle(bus, name).entries() == {"a": "1"}

    # Neither markers nor aborted records make the handle load the table, which would block.
    writer.call("end", "commit")
    reader.call("no-wait", 1)
    harness.until(lambda: reader.get("c"), "the commit")
    assert reader.drain() == [("b", "2"), ("c", "3")]


@pytest.mark.needs("kcat")
@pytest.mark.parametrize("codec", ["gzip", "zstd"])
def test_kafka_producer(bus, name, codec):
    """A table has the puts and deletions in a Kafka producer's batches, compressed with {codec}."""
    reader = create(bus, name, a="1")
    lines = "".join(f"{i}:{'x' * 100}\n" for i in range(500)) + "a:\n"
    address = "{}:{}".format(*bus.kafka()[0])
    done = bus.run("kcat", "-b", address, "-P", "-t", name, "-K:", "-Z", "-z", codec, stdin=lines)
    assert done.returncode == 0, done
    assert reader.entries() == {str(i): "x" * 100 for i in range(500)}


def test_records_without_keys(bus, name):
    """Records without a key, or with an empty one, are skipped."""
    bus.busctl("topic", "create", name)
    now = int(time.time() * 1000)
    records = batches.build([(now, key, b"1", []) for key in (None, b"", b"a")])
    with connection.Client(bus.socket) as client:
        assert fixture.produce(client, name, records, acks=-1)["ErrorCode"] == 0

    bus.busctl("topic", "alter", name, "-c", "cleanup.policy=compact")
    assert handle(bus, name).entries() == {"a": "1"}


# ---- bad input ----


def test_not_a_table(bus, name):
    """A topic that is missing, is not compacted or has several partitions gets a clear error."""
    with fails("UNKNOWN_TOPIC_OR_PARTITION", f"table create {name}"):
        handle(bus, name)
    bus.busctl("topic", "create", name)
    with fails("INVALID_CONFIG", "is not a table: it has cleanup.policy=delete"):
        handle(bus, name)

    bus.busctl("topic", "alter", name, "-c", "cleanup.policy=compact")
    reader = handle(bus, name)
    bus.busctl("topic", "alter", name, "-p", 2)
    for attempt in lambda: reader.get("a"), lambda: handle(bus, name):
        with fails("INVALID_CONFIG", "is not a table: it has 2 partitions"):
            attempt()


def test_bad_entries(bus, name):
    """An empty key and an oversized value are rejected, and change nothing."""
    client = create(bus, name, a="1")
    for command in ("put", "", "v"), ("delete", ""), ("get", ""):
        with fails("INVALID_ARGUMENT", "the key is empty"):
            client.call(*command)
    with fails("MESSAGE_TOO_LARGE", "max.message.bytes"):
        client.call("put", "a", "2", 2 << 20)
    assert client.entries() == {"a": "1"}


def test_memory_limit(bus, name):
    """Each read fails while a table exceeds table.max.bytes, also after a load. The handle then
    recovers, and its watcher gets the differences."""
    writer = create(bus, name, a="1", b="2")
    reader = watching(bus, name, "table.max.bytes=10000")
    for value in range(10):  # only the latest value of a key counts
        writer.call("put", "a", value, 6000)
    assert reader.drain() == [("a", "9")]

    writer.call("put", "large", "x", 6000)
    writer.call("delete", "b")
    for command in ("get", "a"), ("count",), ("list",), ("watch", 0), ("sync", -1), ("get", "a"):
        with fails("LIMIT_REACHED", "table.max.bytes"):
            reader.call(*command)
    with fails("LIMIT_REACHED", "table.max.bytes"):
        handle(bus, name, "table.max.bytes=10000")

    reader.call("delete", "large")
    bus.busctl("topic", "compact", name)
    reader.sync()
    assert reader.drain() == [("b", None)] and reader.entries() == {"a": "9"}


def test_memory_limit_in_reload(bus, name):
    """If a new topic exceeds table.max.bytes, reads return neither a part of it nor the old one."""
    create(bus, name, a="1")
    reader = handle(bus, name, "table.max.bytes=10000")
    bus.busctl("topic", "delete", "--yes", name)
    create(bus, name, a="2").call("fill", 100)
    for _ in range(2):
        with fails("LIMIT_REACHED"):
            reader.get("a")


# ---- deleted keys ----


def test_handle_for_one_key(bus, name):
    """A handle for one key follows only that key, also after a load, and rejects any other."""
    create(bus, name, a="1", ab="2")
    reader = handle(bus, None)
    reader.call("open-key", name, "a")
    reader.drain()
    assert reader.copy == {"a": "1"}
    for call in ("get", "ab"), ("put", "b", "1"):
        with fails("INVALID_ARGUMENT", "another key"):
            reader.call(*call)

    bus.busctl("topic", "delete", "--yes", name)
    create(bus, name, a="3", b="4")
    reader.call("sync", LONG_MS)
    reader.drain()
    assert reader.copy == {"a": "3"}


def test_removed_tombstone(bus, name):
    """An idle handle drops a key whose tombstone compaction has removed, without a sync. With
    no_wait, it leaves that load to another call."""
    writer = create(bus, name, "-c", "delete.retention.ms=0", kept="1", gone="2", changed="3")
    reader = watching(bus, name)
    put(writer, changed="4")
    remove_tombstone(bus, name, writer, "gone")

    reader.call("no-wait", 1)
    with fails("WOULD_BLOCK"):
        reader.get("gone")
    reader.call("no-wait", 0)
    assert reader.get("gone") is None
    assert sorted(reader.drain()) == [("changed", "4"), ("filler", "x"), ("gone", None)]
    reader.close()


def test_stopped_in_load(bus, name):
    """A process that is stopped while it opens a table drops a key that it has already read, and
    whose tombstone compaction removes meanwhile."""
    options = "-c", "delete.retention.ms=0", "-c", "min.compaction.lag.ms=1h"
    writer = create(bus, name, *options, kept="1", gone="2")
    for segment in range(6):
        writer.call("put", "filler", "x", 600_000)
        if segment == 3:
            writer.call("delete", "gone")

    second_segment = sorted(bus.partition_dir(name).glob("*.log"))[1]
    env = bus.environment(fault=f"after:mmap@{second_segment.name}:1:stop")
    reader = table_client.Client(bus, PROGRAM, None, env=env)
    reader.start("open", name)
    reader.process.wait_stopped()

    bus.busctl("topic", "alter", name, "-c", "min.compaction.lag.ms=0")
    compact_away(bus, name, writer, "gone")
    waiting.let_time_pass(0.1)  # the time that any load may take
    reader.resume()
    reader.finish()
    assert reader.entries() == {"kept": "1", "filler": "x"}


def test_compacted_in_load(bus, name):
    """A load has a key whose record compaction replaces with one that is newer than the load."""
    writer = create(bus, name, "-c", "min.compaction.lag.ms=1h")
    for segment in range(6):
        writer.call("put", f"filler{segment}", "x", 600_000)
        if segment == 3:
            put(writer, moved="old")

    second_segment = sorted(bus.partition_dir(name).glob("*.log"))[1]
    env = bus.environment(fault=f"after:mmap@{second_segment.name}:1:stop")
    reader = table_client.Client(bus, PROGRAM, None, env=env)
    reader.start("open", name)
    reader.process.wait_stopped()

    # A poll reads from one segment, so the load cannot get this record by chance.
    writer.call("put", "filler6", "x", 600_000)
    put(writer, moved="new")
    bus.busctl("topic", "alter", name, "-c", "min.compaction.lag.ms=0")

    def is_replaced():
        bus.busctl("topic", "compact", name)
        return bus.busctl("consume", "-e", "-f", "%k\\n", name).stdout.count("moved") == 1

    harness.until(is_replaced, "compaction to remove the old record")
    reader.resume()
    reader.finish()

    # A read would catch up by itself, unless it needs busd for the next segment.
    with bus.paused():
        assert reader.get("moved") == "new"


def test_deleted_records(bus, name):
    """A handle that has read the whole log drops the keys whose records are deleted."""
    reader = create(bus, name, "--ttl", "1h", a="1", b="2", c="3")
    reader.drain()
    bus.busctl("topic", "delete-records", name, "--before", "offset", 2, "--yes")
    assert reader.drain() == [("a", None), ("b", None)]

    # A record that is deleted before it is read is no loss for a table, and so gets no warning.
    bus.busctl("table", "put", name, "d", "4")
    bus.busctl("topic", "delete-records", name, "--before", "end", "--yes")
    harness.until(lambda: reader.entries() == {}, "an empty table")
    assert "skipped" not in reader.process.err()


def test_new_topic(bus, name):
    """A table is empty while its topic is deleted, and then has the entries of the new one."""
    writer = create(bus, name, same="1", changed="2", gone="3")
    idle, following = watching(bus, name), handle(bus, name)
    following.call("follow")
    following.await_copy(idle.copy)

    bus.busctl("topic", "delete", "--yes", name)
    following.await_copy({})
    assert writer.entries() == {}
    for command in ("sync", -1), ("put", "a", "1"):
        with fails("UNKNOWN_TOPIC_OR_PARTITION"):
            writer.call(*command)

    bus.busctl("table", "create", name)
    put(writer, same="1", changed="4", new="5", brief="6")
    writer.call("delete", "brief")
    assert idle.drain() == [("changed", "4"), ("new", "5"), ("gone", None)]
    following.await_copy(writer.entries())


def test_lost_records(name):
    """After a power loss, a handle drops the keys that the log has lost, even if other records have
    taken their offsets."""
    with harness.Bus(settings={"flush.interval.ms": 3_600_000}) as bus:
        bus.start()
        create(bus, name, "-c", "flush.on.ack=false", kept="1", lost="never-flushed").close()
        reader = watching(bus, name)

        with reader.stopped():
            bus.kill()
            bus.remove_shared_memory()
            with open(bus.partition_dir(name) / f"{0:020}.log", "r+b") as segment:
                segment.seek(segment.read(4096).index(b"never-flushed"))
                segment.write(bytes(13))
            bus.start()
            put(handle(bus, name), a="2", b="3")

        reader.sync()
        assert reader.drain() == [("a", "2"), ("b", "3"), ("lost", None)]


# ---- watching ----


def test_slow_watcher(bus, name):
    """A watcher gets the newest state of each key, and no deletion of a key that it never had."""
    writer = create(bus, name, a="1", b="2")
    reader = handle(bus, name)
    assert reader.drain() == [("a", "1"), ("b", "2")]

    put(writer, a="3", brief="4", c="5")
    for key in "brief", "b":
        writer.call("delete", key)
    put(writer, a="6")
    assert reader.drain() == [("c", "5"), ("b", None), ("a", "6")]

    writer.call("delete", "c")
    reader.get("c")
    reader.call("rewind")
    assert reader.drain() == [("a", "6")]


def test_descriptor(bus, name):
    """The descriptor is readable for the first entries, and for a change that a get has applied."""
    writer = create(bus, name, a="1")
    reader = handle(bus, name)
    assert reader.call("await-fd", LONG_MS) == 1

    def is_quiet():
        reader.drain()
        return reader.call("await-fd", 20) == 0

    harness.until(is_quiet, "a descriptor that is not readable")
    put(writer, b="2")
    assert reader.get("b") == "2" and reader.call("await-fd", LONG_MS) == 1
    assert reader.drain() == [("b", "2")]


def test_expiry(bus, name):
    """A key expires without a further write, for reads, for a blocked watcher and for the
    descriptor. Open handles notice the ttl that the topic gets."""
    create(bus, name, "--ttl", "1h", a="1")
    put_until = time.time()
    idle, blocked, following = (watching(bus, name) for _ in range(3))
    following.call("follow")

    # Unless the machine is slow, the key still exists when the watchers notice the new ttl.
    ttl_ms = int((time.time() - put_until) * 1000) + 1500
    blocked.start("watch", -1)
    bus.busctl("topic", "alter", name, "-c", f"retention.ms={ttl_ms}")
    assert blocked.finish() == 1 and blocked.changes == [("a", None)]
    following.await_copy({})
    assert idle.get("a") is None and handle(bus, name).entries() == {}
    assert bus.busctl("consume", "-e", name).stdout == "1\n"


@pytest.mark.parametrize("longer", ["1h", "none"])
def test_alter_ttl(bus, name, longer):
    """A ttl applies to the keys from before it was added. Those that have expired do not return
    when it is raised or removed, and the others stay."""
    client = create(bus, name, old="1")
    bus.busctl("table", "alter", name, "--ttl", "1ms")
    harness.until(lambda: client.entries() == {}, "the key to expire")
    bus.busctl("table", "alter", name, "--ttl", longer)
    put(client, new="2")

    bus.busctl("table", "alter", name, "--ttl", longer)
    assert client.entries() == handle(bus, name).entries() == {"new": "2"}
    declared = bus.busctl("table", "create", name, *["--ttl", longer] * (longer != "none"))
    assert declared.stderr == ""


@pytest.mark.parametrize(
    "command",
    [
        "topic alter NAME -c retention.ms=1h",
        "topic alter NAME -c retention.ms",
        "topic alter NAME -c cleanup.policy=compact",
        "config set -t NAME retention.ms=-1",
        "apply FILE",
    ],
)
def test_alter_retention(bus, name, command):
    """Expired keys do not return after: {command}"""
    client = create(bus, name, old="1")
    bus.busctl("table", "alter", name, "--ttl", "1ms")
    harness.until(lambda: client.entries() == {}, "the key to expire")

    path = bus.directory / f"{name}.conf"
    path.write_text(f"[topic {name}]\nretention.ms = 1h")
    bus.busctl(*({"NAME": name, "FILE": path}.get(word, word) for word in command.split()))
    put(client, new="2")
    assert handle(bus, name).entries() == {"new": "2"}


def test_alter_retention_in_a_program(bus, name):
    """Expired keys do not return when a program raises retention.ms."""
    client = create(bus, name, old="1")
    bus.busctl("table", "alter", name, "--ttl", "1ms")
    harness.until(lambda: client.entries() == {}, "the key to expire")

    source = bus.directory / "alter.c"
    source.write_text(
        f"""#include <bus/admin.h>
        int main(void) {{
            struct bus *bus;
            const struct bus_setting longer = {{"retention.ms", "3600000"}};
            int rc = bus_open(NULL, &bus) < 0 || bus_topic_alter(bus, "{name}", &longer, 1) < 0;
            bus_close(&bus);
            return rc;
        }}"""
    )
    env = bus.environment(extra={"BUS_SOCKET": bus.socket})
    flags = os.environ["MODE_CFLAGS"].split()  # the sanitizer of libbus, if it has one
    done = bus.run(bus.compile(source, *flags), env=env)
    assert done.returncode == 0, done
    put(client, new="2")
    assert handle(bus, name).entries() == {"new": "2"}


def test_kafka_client_cannot_extend_ttl(bus, name):
    """A Kafka client can shorten a ttl, but neither extend nor remove it."""
    bus.busctl("table", "create", name, "--ttl", "1h")
    SET, DELETE, SUBTRACT = 0, 1, 3
    POLICY_VIOLATION = 44

    def alter(api, setting, value, operation=SET):
        values = {"resource_type": 2, "resource_name": name, "config_operation": operation}
        with kafka_wire.Client(bus.kafka()[0]) as client:
            storing.call(client, api, name=setting, value=value, **values)

    for change in (
        ("IncrementalAlterConfigs", "retention.ms", "3600001"),
        ("IncrementalAlterConfigs", "retention.ms", "-1"),
        ("IncrementalAlterConfigs", "retention.ms", None, DELETE),
        ("IncrementalAlterConfigs", "cleanup.policy", "compact"),
        ("IncrementalAlterConfigs", "cleanup.policy", "delete", SUBTRACT),
        ("AlterConfigs", "cleanup.policy", "compact,delete"),
    ):
        with pytest.raises(storing.Rejected) as rejection:
            alter(*change)
        assert rejection.value.args[1] == {POLICY_VIOLATION}, change
    alter("IncrementalAlterConfigs", "retention.ms", "60000")


@pytest.mark.root
def test_alter_retention_of_other_topic(bus, name):
    """The right to alter the settings of a topic that is no table suffices for its retention."""
    bus.busctl("topic", "create", name)
    user = pwd.getpwuid(harness.NOBODY).pw_name
    bus.busctl("acl", "add", user, "-t", name, "-o", "alter-configs", "-x", "-y")
    alter = "topic", "alter", name, "-c", "retention.ms=1h"
    done = bus.run(bus.program("busctl"), "--socket", bus.socket, *alter, preexec=harness.drop_root)
    assert done.returncode == 0, done


def test_changelog_keeps_old_records(bus, name):
    """A longer retention deletes nothing from a compacted topic with its producers' timestamps."""
    settings = "-c", "cleanup.policy=compact,delete", "-c", "retention.ms=1h"
    bus.busctl("topic", "create", name, "-p", 1, *settings)
    bus.busctl("produce", "-J", name, stdin='{"key": "k", "value": "old", "timestamp": 1000}\n')
    bus.busctl("topic", "alter", name, "-c", "retention.ms=30d")
    assert bus.busctl("consume", "-e", "-f", "%T %s", name).stdout == "1000 old"


def test_retention_is_a_ttl(bus, name):
    """Keys expire if retention may delete them, whatever the type of their timestamps."""
    client = create(bus, name, a="1")
    bus.busctl(
        "topic", "alter", name, "-c", "cleanup.policy=compact,delete", "-c", "retention.ms=1h"
    )
    bus.busctl("produce", "-J", name, stdin='{"key": "old", "value": "2", "timestamp": 1000}\n')
    client.sync()
    assert client.entries() == {"a": "1"}


@pytest.mark.direct  # otherwise busd sets the time of each put, with its own clock
def test_clock_steps_back(bus, name):
    """Keys from before a step back of the clock do not keep later ones from expiring."""
    bus.busctl("table", "create", name, "--ttl", "200ms")
    clocks = bus.directory / "clocks"
    clocks.write_bytes(struct.pack("qqq", 3600, 0, 0))
    env = bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clocks)})
    env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
    put(table_client.Client(bus, PROGRAM, name, env=env), before="1")

    reader = handle(bus, name)
    put(reader, after="2")
    harness.until(lambda: reader.entries() == {"before": "1"}, "the later key to expire")


def test_wakeup_and_stop(bus, name):
    """A wake-up ends one wait of a watch or a sync. A stop ends all watching, but not the reads."""
    writer, reader = create(bus, name), handle(bus, name)
    reader.start("watch", -1)
    reader.process.signal(signal.SIGUSR1)
    assert reader.finish() == 0

    writer.call("begin", "a", "1")
    reader.start("sync", LONG_MS)
    reader.process.signal(signal.SIGUSR1)
    with fails("INTERRUPTED"):
        reader.finish()
    writer.call("end", "commit")
    assert reader.call("watch", -1) == 1

    reader.start("watch", -1)
    reader.process.signal(signal.SIGUSR2)
    assert reader.finish() == 0
    put(writer, b="2")
    assert reader.get("b") == "2" and reader.call("watch", -1) == 0
    assert reader.call("await-fd", LONG_MS) == 1


# ---- without busd ----


def test_busd_down(name):
    """While busd is down, reads return the old contents without waiting, and a sync fails. The
    handle then recovers by itself."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        writer = create(bus, name, "-c", "delete.retention.ms=0", a="1", gone="2")
        reader = watching(bus, name)
        remove_tombstone(bus, name, writer, "gone")

        # The reader needs busd for its next segment. If each read waited, these would take hours.
        bus.kill()
        reader.call("get-often", "a", 50_000)
        with fails("DAEMON_UNAVAILABLE", "cannot sync"):
            reader.sync()
        assert reader.get("gone") == "2"

        reader.call("follow")
        bus.start()
        reader.await_copy({"a": "1", "filler": "x"})


def test_busd_hangs(bus, name):
    """While busd does not respond, only a few reads wait for it, and a sync times out."""
    reader = create(bus, name, a="1")
    bus.busctl("topic", "create", f"{name}-other")  # the handle must check its settings again
    with bus.paused():
        reader.call("get-often", "a", 5000)
        with fails("TIMED_OUT"):
            reader.call("sync", 10)
    reader.sync()


def restore(bus, backup):
    bus.stop()
    shutil.rmtree(bus.data)
    bus.busctl("restore", backup, bus.data)
    bus.start()


def test_restored_twice(name):
    """Neither a table nor a consumer mistakes a second restore of a backup for the first one."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        client = create(bus, name, speed="1")
        bus.busctl("backup", bus.directory / "backup")
        restore(bus, bus.directory / "backup")
        put(handle(bus, name), speed="7", ghost="7")
        client.sync()
        consumer = bus.spawn(
            [BUSCTL, "--socket", bus.socket, "consume", "-f", "%k\\n", name], "consumer"
        )
        consumer.wait_for_line("^ghost$")

        # The new log must be longer than the old one before they look at it.
        consumer.signal(signal.SIGSTOP)
        consumer.wait_stopped()
        restore(bus, bus.directory / "backup")
        put(handle(bus, name), a="1", b="2", c="3")
        consumer.signal(signal.SIGCONT)

        client.sync()
        assert client.entries() == {"speed": "1", "a": "1", "b": "2", "c": "3"}
        consumer.wait_for_line("^c$")
        assert consumer.lines() == ["speed", "speed", "ghost", "a", "b", "c"]


def test_restored_later_backup(name):
    """A later backup has other records below a handle's position, although its log is longer."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        client = create(bus, name, a="1")
        bus.busctl("backup", bus.directory / "earlier")
        put(client, b="2", c="3")
        bus.busctl("backup", bus.directory / "later")

        restore(bus, bus.directory / "earlier")
        put(handle(bus, name), ghost="7")
        client.sync()
        restore(bus, bus.directory / "later")
        client.sync()
        assert client.entries() == {"a": "1", "b": "2", "c": "3"}


# ---- in a cluster ----


def test_without_replica(name):
    """A handle that fetches or has a mirror reads its own writes. It drops deleted keys without a
    sync, however long it was idle."""
    with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
        leader, mirroring = brokers
        remote = brokers.add({"mirrors.max": 0})
        writer = create(leader, name, "-r", 1, "--ttl", "1h", old="1", gone="2")
        for broker in mirroring, remote:
            harness.until(lambda: name in broker.busctl("topic", "list").stdout, "the topic")

        readers = [handle(mirroring, name), handle(remote, name)]
        for value in map(str, range(20)):
            for reader in readers:
                put(reader, own=value)
                assert reader.get("own") == value

        writer.call("delete", "gone")
        leader.busctl("topic", "delete-records", name, "--before", "offset", 1, "--yes")
        for reader in readers:
            harness.until(lambda: reader.entries() == {"own": "19"}, f"the deletions at {reader}")


@pytest.mark.needs("strace")
def test_absent_leader(name):
    """After one failure, reads no longer wait for an absent leader. They notice its return."""
    with cluster.Cluster(1) as brokers:
        leader, remote = brokers.node(1), brokers.add({"node.roles": "", "mirrors.max": 0})
        remote.busctl("table", "create", name)
        leader.busctl("table", "put", name, "gain", 1)
        reader = handle(remote, name)
        leader.kill()
        with pytest.raises(table_client.Failure):
            reader.call("sync", 0)

        # A read that waits for a leader sleeps between its attempts.
        command = ["strace", "-e", "trace=/nanosleep", "-p", reader.process.popen.pid]
        tracer = remote.spawn(command, "strace")
        tracer.wait_for_line("attached")
        started = time.monotonic()
        while time.monotonic() < started + 3:  # longer than the backoff after that failure
            assert reader.get("gain") == "1"
        tracer.stop()
        assert "nanosleep" not in tracer.err()

        leader.start()
        leader.busctl("table", "put", name, "gain", 2)
        harness.until(lambda: reader.get("gain") == "2", "the new value")
