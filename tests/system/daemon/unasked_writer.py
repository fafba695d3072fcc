# SPDX-License-Identifier: Apache-2.0
"""A sole writer, or one in a container, has not requested direct access. Neither it nor its readers
may be worse off than via busd; see docs/design/direct-writes.md."""

import harness
import programs
import pytest
import waiting
import web
from programs import PANEL, SENSOR, Program, define, topic
from web import count_requests

pytestmark = programs.NEEDS

REATTACH_WAIT_S = 0.5  # after a failed attach; see router.h
KINDS = pytest.mark.parametrize("kind", ["sole", "trusted in a container"])


@pytest.fixture
def bus():
    with harness.Bus(settings=web.LISTENER) as own:
        own.start()
        yield own


def start_writer(bus, kind, memory="4m"):
    """Returns a writer of the topic t, which has sent only to another topic so far."""
    trust = "" if kind == "sole" else f"direct = user:{SENSOR}"
    define(bus, topic(trust, memory=memory) + topic(name="shared", writers="*"))
    writer = Program(bus, SENSOR, container="container" in kind)
    writer.send("x", topic="shared")
    return writer


@KINDS
@pytest.mark.parametrize("lack", ["use_up_descriptors()", "limit_address_space(4 << 20)"])
def test_cannot_map(bus, kind, lack):
    """A writer that cannot map the log sends via busd, as `client list` shows: {kind}, {lack}."""
    writer = start_writer(bus, kind, memory="256m")
    writer.run(lack)
    writer.send("first", "second")

    assert Program(bus, PANEL).read("second") == ["first", "second"]
    [_, (path, reason)] = writer.listed()
    assert path == "busd" and "could not map the log" in reason


@KINDS
def test_cannot_map_later(bus, kind):
    """A direct writer that gets no descriptor for its next segment loses no record: {kind}."""
    writer = start_writer(bus, kind)
    writer.send("first")
    assert writer.path() == "direct"

    writer.run("use_up_descriptors()")
    values = [str(number) for number in range(100)]
    writer.send(*values, size=30_000)
    assert writer.path() != "direct"
    assert Program(bus, PANEL).read("99") == ["first", *values]


def test_cannot_use_pwrite(bus):
    """A writer in a container that could only store into a segment on disk sends via busd."""
    writer = start_writer(bus, "trusted in a container", memory=None)
    writer.run("resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))")
    writer.send("first", "second")

    assert writer.path() != "direct"
    assert Program(bus, PANEL).read("second") == ["first", "second"]


@KINDS
def test_loans(bus, kind):
    """Open loans hold up neither each other nor another process: {kind}."""
    writer = start_writer(bus, kind)
    writer.send("first")
    writer.run("q = shmbus.Producer({}); q.send('t', 'second')")
    writer.run("a, b = p.loan('t', 1), q.loan('t', 1); a.value[:] = b'a'; b.value[:] = b'b'")
    Program(bus, SENSOR).send("between")

    with bus.paused():
        writer.run("b.commit(); a.commit()")
    assert Program(bus, PANEL).read("a") == ["first", "second", "between", "b", "a"]


def map_spare(writer):
    """Sends until the writer has its next segment too, and so needs busd for nothing but space."""
    harness.until(lambda: writer.send("x") or len(writer.files()) > 1, "the spare segment")


@KINDS
def test_outruns_busd(bus, kind):
    """Records that find no space wait in memory, even with max.block.ms=0: {kind}."""
    writer = start_writer(bus, kind)
    writer.run("p = shmbus.Producer({'max.block.ms': 0})")
    map_spare(writer)
    with bus.paused():
        writer.run("for _ in range(60): p.produce('t', bytes(100_000))")
        assert writer.run("p.flush(0.1)") > 0
    assert writer.run("p.flush()") == 0


@KINDS
def test_backlog_shares_batches(bus, kind):
    """Records that wait for space share batches, and keep their order: {kind}."""
    writer = start_writer(bus, kind)
    map_spare(writer)
    with bus.paused():
        writer.run("for _ in range(60): p.produce('t', bytes(100_000))")
        writer.run("for n in range(5000): p.produce('t', str(n))")
    assert writer.run("p.flush()") == 0

    counters = writer.run("p.counters()")
    assert counters["records"] - counters["batches"] > 4900, counters
    values = bus.busctl("consume", "-e", "t").stdout.split("\n")[-5001:-1]
    assert values == [str(n) for n in range(5000)]


@KINDS
@pytest.mark.parametrize("lack", ["space", "a mapping"])
def test_busd_hangs(bus, kind, lack):
    """While busd hangs, produce() does not wait for each record: {kind}, without {lack}."""
    writer = start_writer(bus, kind)
    writer.send("first")
    if lack == "space":
        map_spare(writer)
    else:
        directory = writer.files()[0].resolve().parent
        harness.until(lambda: list(directory.glob("spare-*")), "the spare segment")

    count_sleeps = "resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw"
    before = writer.run(count_sleeps)
    with bus.paused():
        writer.run("for _ in range(300): p.produce('t', bytes(20_000)); sum(range(50_000))")
    assert writer.run(count_sleeps) - before < 1500  # a wait for the append polls 3000 times
    assert writer.run("p.flush()") == 0


@KINDS
def test_segment_is_late(bus, kind):
    """While busd hangs, no send waits for a segment, gives up, and requests it again: {kind}."""
    writer = start_writer(bus, kind)
    writer.send("first")
    directory = writer.files()[0].resolve().parent
    harness.until(lambda: list(directory.glob("spare-*")), "the spare segment")

    before = count_requests(bus, "OpenSegment")
    with bus.paused():
        writer.run("for n in range(13): p.produce('t', str(n).ljust(100_000))")
        writer.run("p.flush(1.5)")
    assert writer.run("p.flush()") == 0

    assert count_requests(bus, "OpenSegment") - before <= 2  # that segment, and the next spare
    assert Program(bus, PANEL).read("12") == ["first", *map(str, range(13))]


def test_trusted_writer_waits_once(bus):
    """While busd hangs, a trusted writer on the host waits for only one request for a segment."""
    writer = start_writer(bus, "trusted")
    writer.send("first")
    Program(bus, SENSOR).send(*["two segments on"] * 25, size=100_000)

    before = count_requests(bus, "OpenSegment")
    with bus.paused():
        assert writer.run("p.produce('t', 'last') or p.flush(1.5)") == 1
    assert writer.run("p.flush()") == 0

    # One that times out, its repetition, and one for the spare.
    assert count_requests(bus, "OpenSegment") - before <= 3


def test_late_segment_is_no_full_disk(bus):
    """A record whose segment arrives too late fails with a timeout, as it would via busd."""
    writer = start_writer(bus, "sole")
    writer.run("p = shmbus.Producer({'delivery.timeout.ms': 800})")
    writer.run("p.produce('t', 'first')")
    Program(bus, SENSOR).send(*["two segments on"] * 25, size=100_000)

    with bus.paused():
        writer.begin("p.send('t', 'late')")
        assert "not delivered within delivery.timeout.ms" in writer.result()[1]


@KINDS
def test_lack_of_space_is_no_full_disk(bus, kind):
    """A record for which a hanging busd adds no space fails with a timeout: {kind}."""
    writer = start_writer(bus, kind)
    writer.run("p = shmbus.Producer({'delivery.timeout.ms': 900})")  # before it tries busd
    map_spare(writer)

    with bus.paused():
        writer.begin("for _ in range(60): p.send('t', bytes(100_000))")
        assert "not delivered within delivery.timeout.ms" in writer.result()[1]


@pytest.mark.parametrize("kind", ["sole", "trusted"])
def test_hang_after_restart(bus, kind):
    """If busd hangs after a restart, a {kind} writer waits for only one attach."""
    writer = start_writer(bus, kind)
    writer.send("first")
    bus.kill()
    bus.start()
    writer.send("x", topic="shared")

    before = count_requests(bus, "AttachPartition")
    with bus.paused():
        writer.run("p.produce('t', 'second')")
        waiting.let_time_pass(2 * REATTACH_WAIT_S)
        writer.run("p.produce('t', 'third')")
    writer.send("x", topic="shared")  # busd answers this after the requests to attach

    assert count_requests(bus, "AttachPartition") - before == 1
    assert Program(bus, PANEL).read("third") == ["first", "second", "third"]


def test_attach_is_late(bus):
    """If busd hangs after it has fenced a sole writer, that stalls for only one attach."""
    writer = start_writer(bus, "sole")
    writer.send("first")
    bus.busctl("produce", "t", stdin="root\n")

    before = count_requests(bus, "AttachPartition")
    with bus.paused():
        assert writer.run("p.produce('t', 'last') or p.flush(1.5)") == 1
    assert writer.run("p.flush()") == 0

    assert count_requests(bus, "AttachPartition") - before == 1
    assert Program(bus, PANEL).read("last") == ["first", "root", "last"]


def test_attempts_leave_room(bus):
    """A writer that keeps trying to attach to a busd that hangs lets a flush time out."""
    define(bus, topic())
    writer = Program(bus, SENSOR, settings={"direct": "require"})
    writer.send("first")
    bus.busctl("produce", "t", stdin="root\n")

    with bus.paused():
        writer.run("p.produce('t', 'last')")
        assert [writer.run("p.flush(0.2)") for _ in range(3)] == [1, 1, 1]


def test_busd_is_down(bus):
    """A sole writer on the host, or with direct=require, goes on while busd is down."""
    define(bus, topic())
    host = Program(bus, SENSOR)
    asks = Program(bus, SENSOR, container=True, settings={"direct": "require"})
    host.send("1")
    asks.send("2")

    bus.kill()
    host.send("3")
    asks.send("4")
    bus.start()
    assert Program(bus, PANEL).read("4") == ["1", "2", "3", "4"]


@KINDS
def test_container_waits_for_busd(bus, kind):
    """A writer in a container loses no record if busd returns with an empty /dev/shm: {kind}."""
    define(bus, topic("" if kind == "sole" else f"direct = user:{SENSOR}"))
    writer = Program(bus, SENSOR, container=True)
    writer.send("lost with the memory")
    assert writer.path() == "direct"

    sockets = writer.sockets()
    assert bus.stop() == 0
    harness.until(lambda: sockets - writer.sockets(), "the end of the connection")
    writer.run("p.produce('t', 'waited'); p.flush(0.1)")
    bus.remove_shared_memory()
    bus.start()

    writer.send("after")
    assert Program(bus, PANEL).read("after") == ["waited", "after"]


def test_held_records(bus):
    """A reader that keeps small records of a sole writer does not keep a large buffer for each."""
    define(bus, topic())
    sensor, panel = Program(bus, SENSOR), Program(bus, PANEL)
    sensor.send(*["x"] * 1001, size=100)
    panel.run("consumer = open_consumer('t'); kept = [consumer.consume(1, 60)]")

    before = panel.run("address_space()")
    assert (
        panel.run("[kept.extend(consumer.consume(1, 60)) for _ in range(1000)] and len(kept)")
        == 1001
    )
    assert panel.run("address_space()") - before < 16 << 20
