# SPDX-License-Identifier: Apache-2.0
"""Checks in headless Chromium that the console's lists are current and complete, or say what they
lack, and that the user's place survives. The cases share one browser, and most one broker."""

import contextlib
import http.server
import os
import re
import struct
import subprocess
import sys
import threading
import time

import browser
import certificates
import harness
import pytest
import tutorial
import web
from group_member import Member, poll_until, subscribed

sys.path[:0] = [str(harness.SOURCE / path) for path in ("tests/interop", "tests/system/pubsub")]
from program import Program  # noqa: E402
from wire_client import batches, connection, fixture, share, txn  # noqa: E402

HOSTILE = '<img src=x onerror=alert(1)>"'
FAR_MS = 32000000000000  # in the year 2984

# Polls ten times a second, records the requests, and lets a case fail or hold those for records.
INSTRUMENTS = """
    const { fetch: realFetch, setTimeout: realTimeout } = window;
    window.setTimeout = (action, ms) => realTimeout(action, ms === 2000 ? 100 : ms);
    window.requests = [];
    window.fetch = async (url, options) => {
      requests.push(`${url}`);
      while (`${url}`.includes(window.held)) await new Promise((go) => realTimeout(go, 20));
      return realFetch(url, options);
    };"""

pytestmark = browser.NEEDS


def needs_python(test):
    for mark in tutorial.NEEDS:
        test = mark(test)
    return test


@pytest.fixture(scope="module")
def bus():
    settings = {**web.LISTENER, "group.initial.rebalance.delay.ms": 0}
    with harness.Bus(settings=settings) as shared:
        shared.start()
        shared.settings["http.listener"] = "%s:%d" % web.address(shared)
        yield shared


@pytest.fixture(scope="module")
def page(bus):
    with browser.Browser() as new_page:
        new_page.call("Page.addScriptToEvaluateOnNewDocument", source=f"{{{INSTRUMENTS}}}")
        new_page.emulate(1280, 900)
        new_page.open(web.url(bus))
        yield new_page


def put(bus, topic, pairs, age_ms=0):
    """Appends keys and values, in batches that busd accepts."""
    timestamp = int(time.time() * 1000) - age_ms
    records = [(timestamp, key, value, []) for key, value in pairs]
    with connection.Client(bus.socket) as client:
        for at in range(0, len(records), 5000):
            partitions = [{"Index": 0, "Records": batches.build(records[at : at + 5000])}]
            data = [{"Name": topic, "PartitionData": partitions}]
            response = client.call("Produce", 9, Acks=1, TimeoutMs=60000, TopicData=data)
            assert response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0, response


@contextlib.contextmanager
def visiting(page, bus, url):
    """Shows another console, and then that of the shared broker again."""
    try:
        page.open(url)
        yield
    finally:
        page.open(web.url(bus))


def reload(page):
    page.evaluate("window.isOld = true")
    page.call("Page.reload")
    page.until(lambda: page.evaluate("!window.isOld && Boolean(window.requests)"), "the reload")


def column(page, table, index=1):
    return page.texts(f"#{table} tbody td:nth-child({index})")


def expect_entries(page, expected):
    def are_shown():
        shown = {cells[0]: cells[1] for cells in page.rows("entries")}
        return shown == expected and not page.texts(".omissions .notice")

    page.until(are_shown, expected)


def take_record_requests(page):
    return [url for url in page.evaluate("requests.splice(0)") if "api/records" in url]


def test_last_writer(page, bus):
    """A topic names the writer that has left last, in the console and in `topic describe`."""
    bus.busctl("topic", "create", "heat")
    command = bus.program("busctl"), "--socket", bus.socket, "produce", "heat"
    writer = bus.spawn([*command, "-X", f"client.id={HOSTILE}"], "boiler", stdin=subprocess.PIPE)
    writer.popen.stdin.write(b"21\n")
    writer.popen.stdin.flush()
    harness.until(lambda: bus.partitions("heat")[0]["end_offset"] == 1, "the record")

    def described():
        writers = bus.json("topic", "describe", "heat")[0]["writers"]
        return [(w["client_id"], w["pid"], w["left"] is not None) for w in writers]

    page.go("topic", name="heat")
    page.until(lambda: f"pid {writer.popen.pid}" in "".join(column(page, "topic-clients")), "a row")
    assert not page.texts("#last-writer")
    assert described() == [(HOSTILE, writer.popen.pid, False)]

    writer.kill()
    user = page.texts(".status")[0]
    page.wait_for_text(f"{HOSTILE} (user {user}, pid {writer.popen.pid})", " ago, at ")
    assert described() == [(HOSTILE, writer.popen.pid, True)]
    assert not page.texts("main img")

    # A reader does not replace it, but a writer that sends Produce requests does.
    assert bus.busctl("consume", "heat", "-o", "beginning", "-c", 1).stdout == "21\n"
    assert described() == [(HOSTILE, writer.popen.pid, True)]
    put(bus, "heat", [(None, b"22")])
    page.until(lambda: f"pid {os.getpid()})" in page.text(), "the next writer")

    bus.busctl("topic", "delete", "heat")
    bus.busctl("topic", "create", "heat")
    assert described() == []


@needs_python
def test_idle_writer(page, bus):
    """A publisher that has sent nothing is no last writer, and the page says what is unknown."""

    def start(name, count):
        program = Program(bus)
        program(f"p = Publisher('pulse', {{'client.id': '{name}'}}); publish(p, range({count}), 1)")
        return program

    def writers():
        found = bus.json("topic", "describe", "pulse")[0]["writers"]
        return [(w["client_id"], w["left"] is not None) for w in found]

    def end(program, name):
        program.process.kill()
        harness.until(lambda: (name, False) not in writers(), f"the end of {name}")

    end(start("idle", 0), "idle")
    assert writers() == []
    page.go("topic", name="pulse")
    page.wait_for_text("Last writer to leave: unknown")

    end(start("real", 1), "real")
    end(start("idle", 0), "idle")
    assert writers() == [("real", True)]
    page.wait_for_text("Last writer to leave: real")

    # busd cannot tell which of two connected publishers has sent the message.
    idle = start("idle", 0)
    end(start("second", 1), "second")
    end(idle, "idle")
    assert writers() == [("second", True)]
    page.wait_for_text("Last of several possible writers to leave: second")


def test_busy_key(page, bus):
    """A busy key hides no other, and changes are followed by reading only the new records."""
    bus.busctl("table", "create", "busy")
    put(bus, "busy", [(b"a", b"1"), (b"b", b"2"), *((b"c", b"%d" % n) for n in range(25000))])
    page.go("entries", topic="busy")
    expect_entries(page, {"a": "1", "b": "2", "c": "24999"})

    take_record_requests(page)
    put(bus, "busy", [(b"a", None), (b"d", b"4")])
    expect_entries(page, {"b": "2", "c": "24999", "d": "4"})
    (request,) = take_record_requests(page)
    assert "offset=25002" in request


def test_replaced_values(page, bus):
    """The page does not fetch the values that have been replaced, and says if its list is old."""
    bus.busctl("table", "create", "fast")
    put(bus, "fast", [(b"quiet", b"1")])
    page.go("entries", topic="fast")
    expect_entries(page, {"quiet": "1"})

    page.evaluate("window.held = 'api/records'")
    put(bus, "fast", [(b"k%d" % (n % 3), b"%d" % n) for n in range(60000)])
    for _ in range(8):
        put(bus, "fast", [(b"large", b"x" * 100000)] * 5)
    put(bus, "fast", [(b"large", b"small")])
    page.evaluate("{ const now = Date.now; Date.now = () => now() + 6000; window.now = now }; 0")
    page.wait_for_text("Catching up with fast: this is its state at")

    take_record_requests(page)
    page.evaluate("window.held = undefined")
    expected = {"quiet": "1", "k0": "59997", "k1": "59998", "k2": "59999", "large": "small"}
    expect_entries(page, expected)
    assert len(take_record_requests(page)) < 40  # all records would take 120
    reload(page)
    expect_entries(page, expected)


def test_unfinished_list(page, bus):
    """While the older records are being read, the list says that it lacks them."""
    bus.busctl("table", "create", "long")
    put(bus, "long", [(b"key", b"old"), *((b"k%d" % n, b"1") for n in range(23000))])
    put(bus, "long", [(b"key", b"new")])
    page.evaluate("window.held = 'offset=0'")
    page.go("entries", topic="long")
    page.wait_for_text("Still reading long", "At least ")
    page.evaluate("window.held = undefined")
    page.wait_for_text("23,001 entries")
    page.fill("input[type=search]", "key")
    expect_entries(page, {"key": "new"})


def test_expiry(page, bus):
    """An entry leaves the list when it is deleted or expires, although nothing is written."""
    bus.busctl("topic", "create", "leases", "-ccleanup.policy=compact,delete", "-cretention.ms=1h")
    put(bus, "leases", [(b"deleted", b"x")])
    put(bus, "leases", [(b"early", b"x")], age_ms=50 * 60000)
    put(bus, "leases", [(b"late", b"x")])
    page.go("entries", topic="leases")
    expect_entries(page, {"deleted": "x", "early": "x", "late": "x"})
    bus.busctl("topic", "delete-records", "leases", "--before", "offset", 1, "--yes")
    expect_entries(page, {"early": "x", "late": "x"})

    page.evaluate("performance.now = () => Performance.prototype.now.call(performance) + 1200000")
    expect_entries(page, {"late": "x"})
    page.evaluate("delete performance.now")


def test_transaction(page, bus):
    """An entry appears when its transaction commits."""
    bus.busctl("table", "create", "atomic")
    with connection.Client(bus.socket) as client:
        producer = txn.start(client, "writer", txn.V2)
        ids = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch, "BaseSequence": 0}
        batch = batches.build([(0, b"late", b"2", [])], Attributes=txn.TRANSACTIONAL, **ids)
        data = [{"Name": "atomic", "PartitionData": [{"Index": 0, "Records": batch}]}]
        assert producer.request("Produce", Acks=-1, TimeoutMs=60000, TopicData=data) == 0
        put(bus, "atomic", [(b"plain", b"1")])
        page.go("entries", topic="atomic")
        expect_entries(page, {"plain": "1"})
        producer.commit()
    expect_entries(page, {"late": "2", "plain": "1"})


def test_large_values(page, bus, tmp_path):
    """The filter sees whole values, and a value that is shown in part can be downloaded."""
    large = bytes(range(32, 127)) * 7000 + b"haystack"
    bus.busctl("table", "create", "texts")
    put(bus, "texts", [(b"a", b"x" * 300 + b"Needle"), (b"b", large), (b"c", b"short")])
    page.go("entries", topic="texts")
    page.until(lambda: len(column(page, "entries")) == 3, "the entries")
    for word, key in (" needle ", "a"), ("HAYSTACK", "b"):
        page.fill("input[type=search]", word)
        page.until(lambda: column(page, "entries") == [key], word)
    assert not page.texts(".omissions .notice")

    page.go("records", topic="texts")
    page.until(lambda: len(page.texts(".record")) == 3, "the records")
    page.fill("[name=search]", " haystack ")
    page.click("form button")
    page.until(lambda: len(page.texts(".record")) == 1, "the match")
    assert page.download(".download", tmp_path / "texts-0-1.bin") == large


def test_binary_values(page, bus, tmp_path):
    """The filter finds text in values that are shown in hexadecimal, and those can be saved."""
    colored = b"\x1b[31mdisk failed\x1b[0m"
    bus.busctl("table", "create", "logs")
    put(bus, "logs", [(b"a", b"caf\xe9 closed"), (b"b", b"fine"), (b"c", colored)])
    page.go("entries", topic="logs")
    page.until(lambda: len(column(page, "entries")) == 3, "the entries")
    for word, key in ("closed", "a"), ("failed", "c"), ("66 e9", "a"):
        page.fill("input[type=search]", word)
        assert column(page, "entries") == [key]

    page.go("records", topic="logs")
    page.until(lambda: len(page.texts(".download")) == 2, "the buttons")
    assert page.download(".download", tmp_path / "logs-0-2.bin") == colored


def test_scheduled_jobs(page, bus):
    """The list has the scheduled jobs that are due first among many, and follows changes."""
    bus.busctl("queue", "create", "timers")
    first, second = (
        bus.busctl("produce", "timers", "--at", f"{year}-01-01T00:00:00Z", stdin=f"{year}\n").stdout
        for year in (2901, 2902)
    )
    put(bus, "timers.later", [(b"%d/n%d" % (FAR_MS + n, n), b"late") for n in range(21000)])
    page.go("queue", name="timers")
    page.until(lambda: column(page, "jobs")[:2] == [first.strip(), second.strip()], "the jobs")

    take_record_requests(page)
    bus.busctl("queue", "cancel", "timers", first.strip())
    page.until(lambda: column(page, "jobs")[0] == second.strip(), "the cancellation")
    assert sum("timers.later" in url for url in take_record_requests(page)) == 1

    # The rest of an hour is shown too.
    bus.busctl("produce", "timers", "--delay", "179m", stdin="soon\n")
    page.until(lambda: re.fullmatch(r"in 2 h 5\d min", column(page, "jobs", 4)[0]), "the time")
    bus.busctl("queue", "delete", "timers")


def reject(bus, queue, count):
    bus.busctl("produce", queue, stdin="job\n" * count)
    with connection.Client(bus.socket) as client:
        topic_id = client.call("Metadata", 12, Topics=[{"Name": queue}])["Topics"][0]["TopicId"]
        worker = share.Worker(client, queue, topic_id)
        assert len(worker.take(count)) == count
        assert worker.ack(share.batch(0, count - 1, share.REJECT)) == 0


def test_dead_jobs(page, bus):
    """The newest dead jobs come first, and a queue does not count the letters of another."""
    bus.busctl("queue", "create", "mail")
    reject(bus, "mail", 131)
    page.go("queue", name="mail")
    newest = [f"0:{offset}" for offset in range(130, 30, -1)]
    page.until(lambda: column(page, "jobs") == newest, "the newest dead jobs")

    bus.busctl("queue", "create", "fax", "-c", "errors.deadletterqueue.topic.name=mail.dead")
    reject(bus, "fax", 2)
    harness.until(lambda: bus.partitions("mail.dead")[0]["end_offset"] == 133, "the letters")
    page.go("queue", name="fax")
    page.wait_for_text("Dead\n2\n")
    page.go("queues")
    page.until(lambda: column(page, "queues", 7).count("≤ 133") == 2, "the upper bounds")

    def counts():
        return {queue["queue"]: queue["dead"] for queue in bus.json("queue", "list")}

    harness.until(lambda: counts().items() >= {"fax": 2, "mail": 131}.items(), "the counts")


def test_waiting_jobs(page, bus):
    """The filter for waiting jobs does not deny the jobs that the tile counts."""
    bus.busctl("queue", "create", "idle")
    bus.busctl("produce", "idle", stdin="a\nb\n")
    page.go("queue", name="idle")
    page.wait_for_text("Waiting\n2")
    page.click(".states [name=waiting]")
    page.wait_for_text("None of the waiting jobs has failed before.")
    page.click(".states [name=all]")


def test_group_without_commits(page, bus):
    """A group shows the partitions that it owns before its first commit."""
    bus.busctl("topic", "create", "fresh", "-p", 2)
    member = Member(bus)
    member.do("subscribe fresh")
    harness.until(lambda: member.do("poll 10") is not None and len(member.owned) == 2, "both")
    page.go("group", name="g")
    page.until(lambda: column(page, "offsets", 3) == ["never", "never"], "the partitions")
    assert "Partitions\n2" in page.text()
    member.process.kill()


def test_position_and_age(page, bus):
    """A group shows where its member is, and the age of the oldest unread record."""
    bus.busctl("topic", "create", "held")
    two_hours_ago = int(time.time() * 1000) - 2 * 3600000
    with connection.Client(bus.socket) as client:
        fixture.produce(client, "held", batches.build([(two_hours_ago, None, b"x", [])] * 5))
    bus.busctl("group", "reset", "holder", "held", "--to", 1, "--execute")

    page.go("group", name="holder")
    page.until(lambda: column(page, "offsets", 8)[:1] == ["2 h"], "the age")
    assert column(page, "offsets", 7) == ["–"]

    member = Member(bus, "group.id=holder", "max.poll.records=1", "session.timeout.ms=6000")
    member.do("subscribe held")
    poll_until(lambda: ("held", 0, 3) in member.read, member)
    page.until(lambda: column(page, "offsets", 7) == ["3"], "the position")
    member.process.kill()


def test_emptied_topic(page, bus):
    """A topic whose records are all deleted sorts as the quietest, also on a narrow screen."""
    bus.busctl("topic", "create", "age.new", "age.none", "age.quiet")
    for topic in "age.new", "age.quiet":
        bus.busctl("produce", topic, stdin="x\n")
    bus.busctl("topic", "delete-records", "age.quiet", "--before", "end", "--yes")
    page.go("topics")
    page.wait_for_text("age.quiet")
    page.fill("input[type=search]", "age.")
    page.click("#topics th:last-child button")
    page.until(lambda: column(page, "topics") == ["age.quiet", "age.new", "age.none"], "the order")
    page.fill("input[type=search]", "")

    page.emulate(390, 800)
    page.go("topic", name="age.quiet")
    page.wait_for_text("Newest", "deleted")
    page.emulate(1280, 900)


def test_recovery(page, bus):
    """Pages that were opened during an outage show their data after it."""
    bus.busctl("table", "create", "outage")
    put(bus, "outage", [(b"key", b"survivor")])
    page.go("topics")
    page.wait_for_text("outage")
    for name in "records", "entries":
        bus.stop()
        page.wait_for_text("No connection")
        page.go(name, topic="outage")
        page.wait_for_text("Cannot read partition 0: busd does not respond")
        assert not re.search("No records|no entries", page.text())
        bus.start()
        page.until(lambda: "survivor" in page.text() and "Cannot" not in page.text(), name)


def test_focus(page, bus):
    """The focus stays in the form of the record browser when that starts a new query."""
    bus.busctl("topic", "create", "focus.a", "focus.b")
    page.go("records", topic="focus.a")
    page.until(lambda: "focus.b" in page.texts("option"), "the topics")
    for name, keys, query in ("topic", browser.DOWN, "focus.b"), ("search", "ab\n", "search=ab"):
        page.evaluate(f"window.old = document.querySelector('[name={name}]'); old.focus()")
        page.press(keys)
        page.until(lambda: not page.evaluate("old.isConnected"), "the new form")
        assert query in page.evaluate("location.hash")
        assert page.evaluate("document.activeElement.name") == name
    page.press("c")
    assert page.evaluate("document.activeElement.value") == "abc"


def test_place(page, bus):
    """Back and a reload keep the scroll position, the filter and Live."""
    bus.busctl("table", "create", "place")
    put(bus, "place", [(b"%s%02d" % (kind, n), b"v") for kind in (b"k", b"x") for n in range(60)])
    page.go("entries", topic="place")
    page.wait_for_text("120 entries")
    page.fill("input[type=search]", "k")
    page.evaluate("scrollTo(0, 700)")
    page.click("#entries a")
    page.wait_for_text("Oldest first")
    assert page.evaluate("scrollY") == 0

    for action in lambda: page.evaluate("history.back()"), lambda: reload(page):
        action()
        page.until(lambda: len(column(page, "entries")) == 60, "the filtered entries")
        assert page.evaluate("scrollY") == 700

    page.go("records", topic="place")
    page.wait_for_text("Live")
    page.click("[name=forth]")
    older = [str(offset) for offset in range(94, 69, -1)]
    page.until(lambda: page.texts(".record b") == older, "the second page")
    put(bus, "place", [(b"k", b"before the reload")])
    reload(page)
    page.until(lambda: page.texts(".record b") == older, "the same page")

    page.click("[name=live]")
    reload(page)
    page.wait_for_text("as they arrive")
    put(bus, "place", [(b"k", b"after the reload")])
    page.wait_for_text("after the reload")


def test_row_identity(page, bus):
    """The focus and the pointer stay on their row while others appear, vanish or change places."""

    def names():
        return [name for name in column(page, "topics") if name.startswith("row.")]

    def focused():
        return page.evaluate("document.activeElement.innerText")

    bus.busctl("topic", "create", "row.b", "row.c")
    page.go("topics")
    page.wait_for_text("row.c")
    page.fill("input[type=search]", "row.")
    page.until(lambda: len(names()) == 2, "the rows")
    page.click("#topics th:nth-child(3) button")  # the most records first
    x, y = page.evaluate(
        """{ const link = document.querySelector("[href$='row.c']:is(td a)");
        link.focus();
        const box = link.getBoundingClientRect();
        [box.x + 5, box.y + 5] }"""
    )
    page.call("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
    for change, expected in (
        (lambda: bus.busctl("topic", "create", "row.a"), "abc"),
        (lambda: put(bus, "row.c", [(None, b"x")]), "cab"),
        (lambda: put(bus, "row.b", [(None, b"x")] * 2), "bca"),
        (lambda: bus.busctl("topic", "delete", "row.b"), "ca"),
    ):
        change()
        page.until(lambda: names() == [f"row.{letter}" for letter in expected], expected)
        assert focused() == "row.c"
        assert page.evaluate(f"document.elementFromPoint({x}, {y}).innerText") == "row.c"
    page.call("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)

    # Sizes that differ by less than is shown do not decide the order.
    put(bus, "row.a", [(None, b"x" * 200000)])
    put(bus, "row.c", [(None, b"x" * 200000)])
    page.until(lambda: column(page, "topics", 4) == ["195 KiB"] * 2, "the sizes")
    for _ in "descending", "ascending":
        page.click("#topics th:nth-child(4) button")
        assert names() == ["row.a", "row.c"]
    page.fill("input[type=search]", "")

    page.go("records", topic="row.c")
    page.until(lambda: page.texts(".download"), "the record")
    page.click("[name=live]")
    page.evaluate("document.querySelector('.download').focus()")
    put(bus, "row.c", [(None, b"y" * 20000)])
    page.until(lambda: len(page.texts(".download")) == 2, "the next record")
    assert focused() == "Download 195 KiB"

    # A new topic must not change the one that the form has selected.
    page.fill("[name=topic]", "row.a")
    page.until(lambda: len(page.texts(".record")) == 1, "the other topic")
    bus.busctl("topic", "create", "row.0")
    page.until(lambda: "row.0" in page.texts("option"), "the new topic")
    assert page.evaluate("document.querySelector('[name=topic]').value") == "row.a"


# ---- faults of applications ---------------------------------------------------------------------


@needs_python
def test_lost_messages(page, bus):
    """The overview leads to a subscriber that has lost messages, and the filter finds its pid."""
    publisher, subscriber = Program(bus), Program(bus)
    publisher("p = Publisher('news', storage='256k')")
    subscriber("s = Subscriber('news'); s.poll(0)")
    publisher("p.wait_for_subscribers(); publish(p, range(100))")
    harness.until(lambda: bus.partitions("news")[0]["start_offset"] >= 100 - 18, "retention")
    subscriber("next(n for n in range(100) if numbers(s, 1) == [99])")
    lost, pid = subscriber("s.lost_messages()"), subscriber.process.pid
    assert lost > 0

    page.go("")
    page.until(lambda: f"has lost {lost} messages" in "".join(column(page, "faults")), "the loss")
    page.click("#faults a")
    page.until(lambda: len(page.rows("clients")) == 1, "the subscriber alone")
    page.wait_for_text(f"pid {pid}", f"{lost} lost")
    page.fill("input[type=search]", publisher.process.pid)
    assert f"pid {publisher.process.pid}" in "".join(column(page, "clients"))
    page.fill("input[type=search]", "")
    for program in publisher, subscriber:
        program.process.kill()


def test_stuck_group_and_dead_service(page, bus):
    """The overview leads to a service without a server, and to the record of a stuck group."""
    with harness.Bus(settings={**web.LISTENER, "group.initial.rebalance.delay.ms": 0}) as own:
        clock = own.directory / "clock"
        clock.write_bytes(bytes(24))
        shim = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)}
        own.start(env=own.environment(extra=shim))
        command = own.program("busctl"), "--socket", own.socket, "reply", "shout", "--", "cat"
        server = own.spawn(command, "server")

        with visiting(page, bus, web.url(own)):
            page.until(lambda: column(page, "top-queues", 2) == ["1"], "the server")
            assert "No problems" in page.text() and not page.rows("faults")
            server.kill()
            page.wait_for_text("The service shout has no server")
            assert "No problems" not in page.text()
            page.click("#faults a")
            page.until(lambda: page.texts(".title .badge") == ["no server"], "the service")

            own.busctl("topic", "create", "orders")
            own.busctl("produce", "orders", stdin="good\nbad\nlater\n")
            own.busctl("group", "reset", "billing", "orders", "--to", 0, "--execute")
            settings = "group.id=billing", "max.poll.records=1", "max.poll.interval.ms=2000"
            hung = subscribed(own, *settings, topics="orders")
            poll_until(lambda: ("orders", 0, 1) in hung.read, hung)
            describe = "group", "describe", "billing"
            harness.until(lambda: not own.json(*describe)[0]["member_count"], "the leave")
            with open(clock, "r+b") as file:
                file.write(struct.pack("qq", 0, 31))

            for name, parameters in ("", {}), ("group", {"name": "billing"}):
                page.go(name, **parameters)
                page.wait_for_text("The group billing is stuck at orders:0, offset 1")
            assert "stuck" in page.texts(".title .badge")
            page.click("#faults a[href*=records]")
            page.until(lambda: page.texts(".record pre")[:1] == ["bad"], "the record")


def test_service_with_named_group(page, bus):
    """The overview also leads to a dead service whose servers had a group of another name."""
    command = bus.program("busctl"), "--socket", bus.socket, "reply", "-G", "blue", "echo"
    server = bus.spawn(command, "server")
    server.wait_for_line("serving echo")
    assert bus.busctl("request", "echo", "hello").stdout.strip() == "hello"
    assert server.stop() == 0

    page.go("")
    page.wait_for_text("The service echo (group blue) has no server.")
    page.click("#faults a[href$=blue]")
    page.until(lambda: page.texts(".title .badge") == ["no server"], "the service")
    bus.busctl("topic", "delete", "echo.replies")


# ---- HTTPS, logins and proxies ------------------------------------------------------------------


@pytest.fixture(scope="module")
def secured(page):
    """A broker that needs HTTPS and a login. The user anna may read `orders`, and nothing else."""
    with certificates.temporary_directory() as directory:
        settings = certificates.Authority(directory).settings()
        with harness.Bus(settings={**settings, "http.listener": "https://0.0.0.0:0"}) as own:
            own.start()
            own.busctl("user", "add", "anna", stdin="password\n")
            own.busctl("table", "create", "orders")
            put(own, "orders", [(b"key", b"visible")])
            own.busctl("acl", "add", "-x", "anna", "-t", "orders", "-o", "read")
            page.call("Security.setIgnoreCertificateErrors", ignore=True)
            yield own


def as_anna(page, bus, secured):
    return visiting(page, bus, web.url(secured).replace("//", "//anna:password@"))


def tiles(page):
    return dict(zip(page.texts(".tile .label"), page.texts(".tile .value")))


def test_hidden_parts(page, bus, secured):
    """No page shows as none or as zero what the rights of its user hide."""
    secured.busctl("queue", "create", "mail")
    secured.busctl("produce", "mail", stdin="job\n" * 7)
    secured.busctl("group", "reset", "audit", "mail", "--to", 0, "--execute")

    with as_anna(page, bus, secured):
        page.wait_for_text("There are no queues that you may see", "1 topic that you may see")
        assert tiles(page)["Waiting jobs"] == tiles(page)["Consumer lag"] == "–"
        assert "No problems" not in page.text()
        for name, parameters, text in (
            ("topics", {}, "only those that you may see"),
            ("topic", {"name": "orders"}, "There are no groups that you may see"),
            ("groups", {}, "There are no groups that you may see"),
            ("queues", {}, "There are no queues that you may see"),
            ("queue", {"name": "mail"}, "or the ACLs hide it"),
            ("transactions", {}, "There are no transactional ids that you may see"),
            ("clients", {}, "There are no clients that you may see"),
        ):
            page.go(name, **parameters)
            page.wait_for_text(text)

        secured.busctl("group", "reset", "audit", "orders", "--to", 0, "--execute")
        secured.busctl("acl", "add", "-x", "anna", "-g", "*", "-o", "describe")
        page.go("queues")
        page.until(lambda: page.rows("queues") == [["mail", "0", *"––––––"]], "the queue")
        page.go("queue", name="mail")
        page.wait_for_text("Unknown: the list is incomplete", "no offsets that you may see")
        assert set(tiles(page).values()) == {"–"} and "no dead-letter topic" not in page.text()
        page.go("group", name="audit")
        page.until(lambda: tiles(page).get("Lag") == "≥ 1", "a part of the lag")
        assert tiles(page)["Partitions"] == "≥ 1"


def test_hidden_server(page, bus, secured):
    """The overview does not deny a server that may be in a hidden group."""
    secured.busctl("user", "add", "bob", stdin="password\n")
    secured.busctl("queue", "create", "shout")
    secured.busctl("topic", "create", "shout.replies")
    for resource in ("-t", "shout"), ("-t", "shout.replies"), ("-g", "shout"):
        secured.busctl("acl", "add", "-x", "bob", *resource, "-o", "describe")
    secured.busctl("queue", "create", "other")

    with visiting(page, bus, web.url(secured).replace("//", "//bob:password@")):
        page.until(lambda: page.rows("faults"), "the fault")
        text = "The service shout has no server in the groups that you may see."
        assert column(page, "faults") == [text]
    for queue in "shout", "other":
        secured.busctl("queue", "delete", queue)


def test_right_granted_again(page, bus, secured):
    """An open page repeats a denied request when the rights have changed."""
    secured.busctl("table", "create", "prices")
    put(secured, "prices", [(b"tea", b"3")])
    secured.busctl("acl", "add", "-x", "anna", "-t", "prices", "-o", "describe")

    with as_anna(page, bus, secured):
        page.go("entries", topic="prices")
        page.wait_for_text("not authorized")
        secured.busctl("acl", "add", "-x", "anna", "-t", "prices", "-o", "read")
        expect_entries(page, {"tea": "3"})

        page.go("topic", name="prices")
        page.wait_for_text("not authorized")
        secured.busctl("acl", "add", "-x", "anna", "-t", "prices", "-o", "describe-configs")
        page.until(lambda: "cleanup.policy" in column(page, "settings"), "the settings")


def test_https(page, bus, secured):
    """The console works with HTTPS and a password, and asks for a login when that has changed."""
    with as_anna(page, bus, secured):
        page.go("records", topic="orders")
        page.wait_for_text("visible")
        assert page.texts(".status") == ["anna"] and page.evaluate("location.protocol") == "https:"

        secured.busctl("user", "passwd", "anna", stdin="another\n")
        # The first request that is rejected need not be the poll, which shows the errors.
        page.evaluate("void import('/console/model.js').then((m) => m.get('topics')).catch(String)")
        page.wait_for_text("Your login is no longer valid")
        secured.busctl("user", "passwd", "anna", stdin="password\n")
        page.evaluate("window.isOld = true")
        page.click("[name=login]")
        page.until(lambda: page.evaluate("!window.isOld") and "visible" in page.text(), "a login")


def test_reverse_proxy(page, bus, tmp_path):
    """The console works behind a reverse proxy that serves it under a path."""
    strays = []

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if not self.path.startswith("/ops/bus/"):
                strays.append(self.path)
                return self.send_error(404)

            response = web.get(bus, self.path.removeprefix("/ops/bus"), headers=self.headers)
            self.send_response_only(response.status)
            for header in response.headers.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(response.body)

    bus.busctl("topic", "create", "proxied")
    put(bus, "proxied", [(None, b"\xff")])
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        with visiting(page, bus, f"http://127.0.0.1:{proxy.server_port}/ops/bus/#/topics"):
            page.wait_for_text("proxied")
            page.click("#topics [href$=proxied]")
            page.wait_for_text("Browse records")
            page.click(".actions .primary")
            page.wait_for_text("Download")
            assert page.download(".download", tmp_path / "proxied-0-0.bin") == b"\xff"
        proxy.shutdown()
    assert not strays
