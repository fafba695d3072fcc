# SPDX-License-Identifier: Apache-2.0
"""The sole writer of a memory topic appends directly, without being trusted; see
docs/design/direct-writes.md. unasked_writer.py tests that it is not worse off for that."""

import os
import struct

import harness
import programs
import pytest
from programs import OTHER, PANEL, SENSOR, Program, define, topic

pytestmark = programs.NEEDS

FRAME_BYTES = 300_000  # more than a reader copies at once


@pytest.fixture
def bus():
    with harness.Bus() as own:
        own.start()
        yield own


@pytest.mark.parametrize("place", ["host", "container"])
def test_appends_without_busd(bus, place):
    """A sole writer needs no busd for a record, also after a restart of that: {place}."""
    define(bus, topic())
    sensor = Program(bus, SENSOR, container=place == "container")
    sensor.send("first")
    with bus.paused():
        sensor.send("paused")
    assert sensor.listed() == [("direct", None)]

    bus.kill()
    bus.start()
    sensor.send("restarted")
    assert sensor.path() == "direct"
    assert Program(bus, PANEL).read("restarted") == ["first", "paused", "restarted"]


def test_reasons(bus):
    """Any other writer gets no file, and both it and `client list` learn what would change that."""
    topics = {
        "storage.type=memory": topic(name="a", memory=None),
        "name only this user": topic(name="b", writers=f"user:{SENSOR}, user:{OTHER}"),
        "sole writer": topic(name="c", writers="*"),
        "leave access.direct unset": topic(f"direct = user:{OTHER}", name="d"),
        "use CreateTime": topic("message.timestamp.type = LogAppendTime", name="e"),
        "flush.messages": topic("flush.messages = 1", name="f"),
        "requests of a service": (
            f"[service g]\nservers = user:{PANEL}\ncallers = user:{SENSOR}, user:{OTHER}\n"
        ),
    }
    define(bus, "".join(topics.values()))
    sensor = Program(bus, SENSOR)
    for name in "abcdefg":
        sensor.send("x", topic=name)
    assert not sensor.files("-0/")

    for name, words, (path, reason) in zip("abcdefg", topics, sensor.listed(), strict=True):
        assert path == "busd" and words in reason, name
        assert sensor.run(f"p.path({name!r}, 0).reason") == reason
    assert "use CreateTime" in bus.busctl("client", "list").stdout


@pytest.mark.parametrize(
    "setting, words", [("compression.type", "compression.type=none"), ("direct", "direct=never")]
)
def test_reason_in_producer(bus, setting, words):
    """`client list` names a setting of the producer that keeps it via busd: {setting}."""
    define(bus, topic())
    value = "never" if setting == "direct" else "zstd"
    sensor = Program(bus, SENSOR, settings={setting: value})
    sensor.send("x", size=1000)
    [(path, reason)] = sensor.listed()
    assert path == "busd" and words in reason
    assert Program(bus, PANEL).read("x") == ["x"]


@pytest.mark.parametrize("setting", ["topic.access.direct=", "quota.producer.default=1000000"])
def test_broker_setting(bus, setting):
    """A setting of the broker takes the files from a running writer: {setting}."""
    define(bus, topic())
    sensor = Program(bus, SENSOR)
    sensor.send("direct")
    assert sensor.files()

    bus.busctl("config", "set", setting)
    sensor.send("via busd")
    [(path, reason)] = sensor.listed()
    assert path == "busd" and setting.split("=")[0] in reason
    assert Program(bus, PANEL).read("via busd") == ["direct", "via busd"]


@pytest.mark.parametrize("way", ["direct=require", "direct=never"])
def test_gets_no_record_of_root(bus, way):
    """Root's record goes to a file that the writer does not have: {way}."""
    define(bus, topic())
    sensor = Program(bus, SENSOR)
    sensor.send("before")
    files = [open(path, "rb") for path in sensor.files()]

    bus.busctl("produce", "-X", way, "t", stdin="secret\n")
    sensor.send("after")
    contents = [file.read() for file in files] + [path.read_bytes() for path in sensor.files()]
    assert any(b"before" in content for content in contents)
    assert not any(b"secret" in content for content in contents)
    assert Program(bus, PANEL).read("after") == ["before", "secret", "after"]


@pytest.mark.parametrize("direct", ["auto", "require"])
def test_one_message_of_root(bus, direct):
    """A writer with direct={direct} stays direct after root's message, even while root stays."""
    define(bus, topic())
    sensor, root = Program(bus, SENSOR, settings={"direct": direct}), Program(bus, 0)
    sensor.send("before")
    root.send("test")
    sensor.send("after")

    assert sensor.path() == "direct"
    [(path, reason)] = root.listed()
    assert path == "busd" and "sole writer would lose" in reason
    assert Program(bus, PANEL).read("after") == ["before", "test", "after"]


@pytest.mark.parametrize("direct", ["auto", "require"])
def test_several_messages_of_root(bus, direct):
    """A writer with direct={direct} stays direct through a few messages of root."""
    define(bus, topic())
    sensor, root = Program(bus, SENSOR, settings={"direct": direct}), Program(bus, 0)
    sensor.send("sensor")
    for _ in range(8):
        root.send("test")
        sensor.send("sensor")
        assert sensor.path() == "direct"


def test_users_take_turns(bus):
    """Two users who take turns do not cause a generation for each record.

    Once the other one has stopped, the writer does not wait for metadata.max.age.ms."""
    define(bus, topic())
    sensor, root = Program(bus, SENSOR, settings={"metadata.max.age.ms": 3600000}), Program(bus, 0)
    sensor.send("first")

    def take_turns():
        root.send("root")
        sensor.send("sensor")
        return sensor.path() != "direct"

    harness.until(take_turns, "the pause")
    assert "has had another writer" in sensor.run("p.path('t', 0).reason")

    def is_direct():
        sensor.send("sensor")
        return sensor.path() == "direct"

    harness.until(is_direct, "the end of the pause")


def test_replaced_writer(bus):
    """A writer and its successor share no file, and the first one can harm only older records."""
    define(bus, topic())
    sensor, other = Program(bus, SENSOR), Program(bus, OTHER)
    sensor.send("former")
    define(bus, topic(writers=f"user:{OTHER}"))
    other.send("later")

    assert other.path() == "direct"
    assert not any(b"former" in path.read_bytes() for path in other.files())
    assert not any(b"later" in path.read_bytes() for path in sensor.files())

    sensor.overwrite(b"former", b"forged")
    assert Program(bus, PANEL).read("later") == ["later"]
    sensor.begin("p.send('t', 'revoked')")
    assert "AuthorizationError" in sensor.result()[1]


@pytest.mark.parametrize("size", [16, FRAME_BYTES])
def test_only_its_records_are_copied(bus, size):
    """A record stays as a reader got it. That of a trusted writer is read in place: {size}."""
    seen = {}
    panel = Program(bus, PANEL)
    for trust in "", f"direct = user:{SENSOR}":
        define(bus, topic(trust, memory="16m"))
        sensor = Program(bus, SENSOR)
        sensor.send("original", size=size)
        panel.run("consumer = open_consumer('t'); record = consumer.poll(60)")
        sensor.overwrite(b"original", b"modified")
        seen[bool(trust)] = panel.run("bytes(record.value()[:8]).decode()")
        bus.busctl("topic", "delete", "--yes", "t")
    assert seen == {False: "original", True: "modified"}


@pytest.mark.parametrize("size", [16, FRAME_BYTES])
@pytest.mark.parametrize("reader", ["libbus", "Fetch"])
def test_corrupt_batch_is_dropped(bus, size, reader):
    """Readers pass a batch that its writer has overwritten, without an error: {reader}, {size}."""
    define(bus, topic(memory="16m"))
    sensor, panel = Program(bus, SENSOR), Program(bus, PANEL)

    # A reader that is in the segment already must find the corruption itself.
    sensor.send("first")
    panel.run("consumer = open_consumer('t'); receive(consumer, 'first')")
    sensor.run(f"p.send('t', bytes({size}) + b'tail')")
    sensor.send("intact", size=size)
    sensor.overwrite(b"tail", b"oops")

    if reader == "libbus":
        assert panel.run("receive(consumer, 'intact')") == ["intact"]
    else:
        values = bus.busctl("consume", "-e", "-X", "direct=never", "t").stdout.split()
        assert values in (["first", "intact"], ["intact"])  # busd may have found it already
    bus.busd.wait_for_line("t-0: its sole writer has stored an invalid batch")
    sensor.send("next")
    assert Program(bus, PANEL).read("next") == ["intact", "next"]


def test_overwritten_control_page(bus):
    """After a writer has overwritten its control page, the topic goes on via busd."""
    define(bus, topic())
    sensor = Program(bus, SENSOR)
    sensor.send("before")
    [page] = sensor.files(".ctl")
    with open(page, "r+b") as file:
        file.write(b"\xff" * 4096)
    sensor.kill()

    bus.busd.wait_for_line("is corrupt")
    Program(bus, SENSOR).send("after")
    assert Program(bus, PANEL).read("after")[-1] == "after"


def test_forged_end_of_log(bus):
    """A page that claims the last offsets while busd is down does not use up those of the topic."""
    define(bus, topic())
    sensor = Program(bus, SENSOR)
    sensor.send("before")
    [page] = sensor.files(".ctl")
    bus.kill()

    state_at, fenced, base_offset_at = 64, 2, 520  # see libbus/shm/control.h
    with open(page, "r+b") as file:
        os.pwrite(file.fileno(), struct.pack("I", fenced), state_at)
        os.pwrite(file.fileno(), struct.pack("q", 2**63 - 2**32), base_offset_at)
    sensor.kill()

    bus.start()
    assert bus.partitions("t")[0]["end_offset"] == 1
    Program(bus, SENSOR).send("after")
    assert Program(bus, PANEL).read("after") == ["before", "after"]


def test_truncation_kills_no_reader(bus):
    """A thread that blocks all signals survives a truncated segment, whichever thread mapped it."""
    define(bus, topic())
    sensor, panel = Program(bus, SENSOR), Program(bus, PANEL)
    sensor.send("first")
    panel.run("consumer = open_consumer('t'); receive(consumer, 'first')")
    sensor.send(*["lost"] * 20, size=1000)
    for path in sensor.files():
        os.truncate(path, 0)
    sensor.kill()

    assert panel.run("in_deaf_thread(lambda: consumer.consume(100, 0.1))") == []
    Program(bus, SENSOR).send("after")
    assert panel.run("receive(consumer, 'after')") == ["after"]


def test_truncated_spare(bus):
    """No offset is reused if busd starts with a truncated spare and an invalid batch."""
    define(bus, topic())
    sensor = Program(bus, SENSOR)
    sensor.send("first", "second")
    directory = bus.memory_partition_dir("t")
    harness.until(lambda: any(path.stat().st_size for path in directory.glob("spare-*")), "a spare")
    sensor.send("third")
    bus.partitions("t")

    bus.kill()
    sensor.overwrite(b"second", b"broken")
    sensor.overwrite(b"third", b"wrong")
    sensor.kill()
    for path in directory.glob("spare-*"):
        os.truncate(path, 0)

    bus.start()
    bus.busctl("produce", "t", stdin="next\n")
    assert bus.json("consume", "-e", "t")[-1]["offset"] == 3


def test_enlarged_file(bus):
    """busd truncates a segment that its writer has enlarged, and keeps the records."""
    define(bus, topic(memory="256k"))
    sensor = Program(bus, SENSOR)
    sensor.send("kept")
    path = sensor.files()[0]
    os.truncate(path, 64 << 20)

    harness.until(lambda: path.stat().st_size < 1 << 20, "the truncation")
    assert Program(bus, PANEL).read("kept") == ["kept"]


def test_shrunk_topic(bus):
    """Lowering memory.bytes does not make busd accuse the writer, not even after a restart."""
    witness = topic(name="witness", memory="256k")
    define(bus, topic(memory="64m") + witness)
    sensor = Program(bus, SENSOR)
    sensor.send(*["x"] * 180, size=100_000)
    sensor.send("x", topic="witness")

    def expect_only_witness_accused():
        """busd checks each topic once a second, so it checks t between two of these truncations."""
        path = sensor.files("/witness-0/0")[0]
        for _ in range(2):
            os.truncate(path, 64 << 20)
            harness.until(lambda: path.stat().st_size < 1 << 20, "the truncation")
        assert "t-0: its sole writer" not in bus.busd.err(), bus.busd.err()
        assert "has enlarged /dev/shm/" in bus.busd.err(), bus.busd.err()

    define(bus, topic(memory="8m") + witness)
    expect_only_witness_accused()

    bus.kill()
    bus.start()
    bus.busctl("consume", "-e", "-f", "", "t", "witness")  # opens both logs
    expect_only_witness_accused()


def test_needs_no_disk():
    """Solo generations start and end while each flush of the disk fails, and outlast busd."""
    with harness.Bus() as bus:
        fails = bus.directory / "fails"
        rules = ";".join(f"before:{call}@{bus.data}:1+:EIO" for call in ("fsync", "fdatasync"))
        bus.start(env=bus.environment(fault=rules, when=fails))
        define(bus, topic())
        sensor = Program(bus, SENSOR, settings={"enable.idempotence": "false"})

        fails.touch()
        sensor.send("solo")
        assert sensor.path() == "direct"
        bus.busctl("produce", "-X", "enable.idempotence=false", "t", stdin="root\n")
        sensor.send("shared")

        bus.kill()
        bus.start()
        sensor.send("restarted")
        assert Program(bus, PANEL).read("restarted") == ["solo", "root", "shared", "restarted"]


def test_replies(bus):
    """The only server of a service writes its replies directly, and callers have only their own."""
    define(bus, f"[service s]\nservers = user:{SENSOR}\ncallers = user:{PANEL}, user:{OTHER}\n")
    server = Program(bus, SENSOR)
    server.run("serve = lambda: shmbus.Server('s').run(lambda request: f'for {request.user()}')")
    server.run("threading.Thread(target=serve, daemon=True).start()")

    callers = {uid: Program(bus, uid) for uid in (PANEL, OTHER)}
    for uid, caller in callers.items():
        caller.run("requester = shmbus.Requester('s')")
        assert caller.run("requester.request('x', timeout=60).value().decode()") == f"for {uid}"
        assert server.files(f"/s.replies.{uid}-0/")

    files = callers[PANEL].files("-0/", mode="s")
    assert files and not any(f"for {OTHER}".encode() in path.read_bytes() for path in files)
    assert not callers[PANEL].files("-0/")
