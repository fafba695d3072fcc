# SPDX-License-Identifier: Apache-2.0
"""Checks in headless Chromium that the console's lists are current and complete, or say what they
lack, and that the user's place survives. The cases share one broker."""

import os
import re
import subprocess
import sys
import time

import browser
import harness
import pytest
import web
from group_member import Member, poll_until

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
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


def test_unfinished_list(page, bus):
    """While the older records are being read, the list says that it lacks them."""
    bus.busctl("table", "create", "long")
    put(bus, "long", [(b"old", b"1"), *((b"busy", b"%d" % n) for n in range(23000))])
    page.evaluate("window.held = 'offset=0'")
    page.go("entries", topic="long")
    page.wait_for_text("Still reading long", "At least 1 entry")
    page.evaluate("window.held = undefined")
    expect_entries(page, {"busy": "22999", "old": "1"})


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
    assert page.download("[name=download]", tmp_path / "texts-0-1.bin") == large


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

    def reload():
        page.evaluate("window.isOld = true")
        page.call("Page.reload")
        page.until(lambda: page.evaluate("!window.isOld && Boolean(window.requests)"), "the reload")

    bus.busctl("table", "create", "place")
    put(bus, "place", [(b"%s%02d" % (kind, n), b"v") for kind in (b"k", b"x") for n in range(60)])
    page.go("entries", topic="place")
    page.wait_for_text("120 entries")
    page.fill("input[type=search]", "k")
    page.evaluate("scrollTo(0, 700)")
    page.click("#entries a")
    page.wait_for_text("Oldest first")
    assert page.evaluate("scrollY") == 0

    for action in lambda: page.evaluate("history.back()"), reload:
        action()
        page.until(lambda: len(column(page, "entries")) == 60, "the filtered entries")
        assert page.evaluate("scrollY") == 700

    page.go("records", topic="place")
    page.wait_for_text("Live")
    page.click("[name=live]")
    reload()
    page.wait_for_text("as they arrive")
    put(bus, "place", [(b"k", b"after the reload")])
    page.wait_for_text("after the reload")
