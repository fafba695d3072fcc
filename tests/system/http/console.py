# SPDX-License-Identifier: Apache-2.0
"""Uses the web console in headless Chromium, on a cluster of three brokers."""

import datetime
import re
import sys

import browser
import cluster
import harness
import pytest
import web
from group_member import Member

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, share, txn  # noqa: E402

SETTINGS = {"offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0}
TIME = 1700000000000
HOSTILE = "</pre><img src=x onerror=alert(1)><script>alert(2)</script>\"'&amp;#?"
HOSTILE_TOPIC = "__proto__"  # the name of a topic cannot contain markup
VALUES = [
    HOSTILE.encode(),
    b'{"big":9223372036854775807,"html":"<b>x</b>"}',
    b"\xff\xfe\x00<svg onload=alert(3)>",
    "reversed \u202e text".encode(),
    b"x" * 50000,
    b"[" * 3000 + b"]" * 3000,
    None,
]

# The cases use the same page, and the topics and groups that earlier ones have made.
pytestmark = [*browser.NEEDS, pytest.mark.step]


def produce(brokers, topic, partition, records):
    def attempt():
        batch = batches.build(records)
        data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
        with connection.Client(brokers.leader(topic, partition).socket) as client:
            response = client.call("Produce", 9, Acks=-1, TimeoutMs=60000, TopicData=data)
        return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0

    harness.until(attempt, "an acknowledgment")


go, rows = browser.Browser.go, browser.Browser.rows


def row(page, table, first_cell):
    return next((cells for cells in rows(page, table) if cells[0] == first_cell), [])


def chart_points(page, label):
    """Returns the values that Chart.js has for a series."""
    return page.evaluate(
        f"""Object.values(Chart.instances).flatMap((chart) => chart.data.datasets)
        .find((series) => series.label === "{label}")?.data.map((point) => point.y) ?? []"""
    )


def assert_inert(page):
    assert page.texts("main img, main script, main svg, main pre b") == []


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={**SETTINGS, **web.LISTENER}) as three:
        first = three.node(1)
        first.busctl("topic", "create", "t", "-p", 3, "-r", 3, "-c", "retention.ms=-1")
        first.busctl("topic", "create", HOSTILE_TOPIC, "-r", 3, "-c", "retention.ms=-1")
        for partition in range(3):
            records = [(TIME + 1000 * i, None, b"v", []) for i in range(100)]
            produce(three, "t", partition, records)
        yield three


@pytest.fixture(scope="module")
def page(brokers):
    with browser.Browser() as new_page:
        new_page.emulate(1280, 900)
        new_page.open(web.url(brokers.node(1)))
        yield new_page


def test_overview(page, brokers):
    """The overview shows the controller, leaders and replicas."""
    page.wait_for_text("3 of 3", f"controller: broker {brokers.controller().node}", "in sync")
    page.until(lambda: len(page.texts("#map tr:last-child .replica")) == 9, "the replicas")
    for broker in brokers:
        cell = f"#map tr:last-child td:nth-child({broker.node + 1})"
        page.until(
            lambda: page.texts(f"{cell} .leader")
            == [str(p["partition"]) for p in broker.partitions("t") if p["leader"] == broker.node],
            f"the leaders on {broker}",
        )


def test_throughput(page, brokers):
    """Throughput includes partitions that other brokers lead."""
    partition = next(p for p in brokers.node(1).partitions("t") if p["leader"] != 1)["partition"]
    page.click("nav a[href='#/topics']")
    page.until(lambda: 0 in chart_points(page, "t"), "a rate of zero")
    produce(brokers, "t", partition, [(TIME, None, b"more", [])] * 900)
    page.until(lambda: any(chart_points(page, "t")), "a rate above zero")
    page.until(lambda: "1,200" in row(page, "topics", "t"), "the records of all leaders")
    page.fill("input[type=search]", "PROTO")
    assert [cells[0].split()[0] for cells in rows(page, "topics")] == [HOSTILE_TOPIC]
    page.click("#topics a")
    page.wait_for_text(HOSTILE_TOPIC, "No client that you may see uses this topic.")


def test_groups_and_clients(page, brokers):
    """Groups and clients are shown, also with hostile names."""
    names = (f"group.id={HOSTILE}", f"client.id={HOSTILE}", "auto.offset.reset=latest")
    brokers.node(1).busctl("group", "reset", "slow", "t", "--to", 10, "--execute")
    member = brokers.node(2).worker("group", "t", 1, 0, *names)
    page.click("nav a[href='#/groups']")
    page.until(lambda: row(page, "groups", "slow")[-1:] == ["1,170"], "the lag")
    assert chart_points(page, "slow")[-1] == 1170
    page.until(lambda: "Stable" in row(page, "groups", HOSTILE), "the hostile group")
    assert_inert(page)
    page.click("#groups a")
    page.until(lambda: "t 0–2" in row(page, "members", HOSTILE), "the member")
    assert page.texts("h1") == [HOSTILE]
    assert "consumer group, epoch 1" in page.text(), page.text()
    assert_inert(page)
    page.click("nav a[href='#/clients']")
    page.wait_for_text(HOSTILE, f"pid {member.pid}", "direct")
    assert len(re.findall(rf"pid {member.pid}\b", page.text())) == 1, page.text()
    assert_inert(page)
    member.stop()


def test_queues(page, brokers):
    """Queues show their jobs and settings."""
    first = brokers.node(1)
    first.busctl("queue", "create", "jobs", "--topic", "t")
    first.busctl("produce", "jobs.dead", stdin="a\nb\n")
    page.click("nav a[href='#/queues']")
    expected = ["jobs", "0", "1,200", "0", "0", "0", "2"]
    page.until(lambda: row(page, "queues", "jobs")[:-1] == expected, "the jobs")
    assert re.fullmatch(r"[\d,]+ d", row(page, "queues", "jobs")[-1])
    page.click("#queues a")
    page.wait_for_text("share group", "oldest unfinished job", "jobs.dead")
    assert len(rows(page, "shares")) == 3
    backoff = ["share.retry.backoff.max.ms", "600000 (10 min)", "own"]
    page.until(lambda: row(page, "settings", backoff[0])[:3] == backoff, "the queue's settings")

    page.click("#shares a")
    page.until(lambda: "jobs" in row(page, "settings", "retention.queues"), "the topic's settings")
    assert not row(page, "settings", "cleanup.policy")
    page.click("[name=defaults]")
    assert row(page, "settings", "cleanup.policy")[1:3] == ["delete", "default"]
    first.busctl("queue", "delete", "jobs")


def test_jobs(page, brokers):
    """The page of a queue lists its jobs as text, and opens their records."""
    first, hour = brokers.node(1), 3600000
    first.busctl("queue", "create", "mail", "-c", "share.record.lock.duration.ms=60000")
    first.busctl("produce", "mail", stdin=f"running\n{HOSTILE}\ndead\nwaiting\n")
    for name, value in ("b", "second"), ("c", "cancelled"), ("a", "first"):
        at = f"2999-01-0{ord(name) - ord('a') + 1}T00:00:00Z"
        job = first.busctl("produce", "mail", "--at", at, "--name", name, stdin=value + "\n")
        if value == "cancelled":
            first.busctl("queue", "cancel", "mail", job.stdout.strip())

    with connection.Client(brokers.leader("mail").socket) as client:
        topic_id = client.call("Metadata", 12, Topics=[{"Name": "mail"}])["Topics"][0]["TopicId"]
        worker = share.Worker(client, "mail", topic_id)
        assert len(worker.take(3)) == 3
        retry = share.batch(1, 1, share.RELEASE, DelayMs=hour, Reason=HOSTILE)
        assert worker.ack(retry, share.batch(2, 2, share.REJECT, Reason="no address")) == 0

        # The columns are the state, the attempts, the last error and the value.
        expected = [
            ["running", "1", "–", "running"],
            ["delayed", "1", HOSTILE, HOSTILE],
            ["scheduled", "0", "–", "first"],
            ["scheduled", "0", "–", "second"],
            ["dead", "1", "no address", "dead"],
        ]
        go(page, "queue", name="mail")
        page.until(lambda: [r[1:3] + r[5:] for r in rows(page, "jobs")] == expected, "the jobs")
    page.until(lambda: "Scheduled\n2" in page.text(), "the count")
    assert_inert(page)

    page.click(".states [name=dead]")
    assert [cells[0] for cells in rows(page, "jobs")] == ["0:2"]
    page.click(".states [name=scheduled]")
    page.click("#jobs a")
    page.until(lambda: page.texts(".record pre")[:1] == ["first"], "the record")

    go(page, "topics")
    page.fill("input[type=search]", "mail")
    page.until(lambda: [r[0] for r in rows(page, "topics")] == ["mail", "mail.dead"], "the topics")
    page.click("[name=internal]")
    assert "mail.later" in page.text()
    page.click("[name=internal]")
    page.fill("input[type=search]", "")
    first.busctl("queue", "delete", "mail")


def test_links(page, brokers):
    """Links show their status."""
    name, first = "shmbus-forward.up", brokers.node(1)
    first.busctl("topic", "create", name)
    status = f"version=0 connected=1 lag=7 waiting=1 skipped=2 dead=3\nstuck={HOSTILE}"
    offset = {"PartitionIndex": 0, "CommittedOffset": 0, "CommittedMetadata": status}

    def commit(broker):
        with connection.Client(broker.socket) as client:
            topics = [{"Name": name, "Partitions": [offset]}]
            request = {"GroupId": name, "GenerationIdOrMemberEpoch": -1, "Topics": topics}
            response = client.call("OffsetCommit", 8, **request)
        return response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0

    harness.until(lambda: any(map(commit, brokers)), "a report")
    go(page, "groups")
    expected = [name, "stopped", "never", "7", "1", "2", "3"]
    page.until(lambda: row(page, "links", name)[:7] == expected, "the link")
    assert_inert(page)
    first.busctl("topic", "delete", name)
    page.until(lambda: not rows(page, "links"), "the end of the link")


def test_open_transactions(page, brokers):
    """Transactions and the last stable offset are shown."""
    brokers.node(1).busctl("topic", "create", "atomic", "-r", 1)
    with connection.Client(brokers.leader("atomic").socket) as leader:
        found = txn.call(leader, "FindCoordinator", 3, Key=HOSTILE, KeyType=1)
        with connection.Client(brokers.node(found["NodeId"]).socket) as coordinator:
            producer = txn.start(coordinator, HOSTILE, txn.V2)
        producer.client = leader
        producer.send("atomic", "x")
    page.click("nav a[href='#/transactions']")
    expected = ["Ongoing", "atomic 0", str(producer.id)]
    page.until(lambda: row(page, "transactions", HOSTILE)[1:4] == expected, "the transaction")
    assert_inert(page)
    page.click("#transactions a")
    page.until(lambda: row(page, "partitions", "0")[2:5] == ["0", "0", "1"], "the stable offset")
    brokers.node(1).busctl("topic", "delete", "atomic")


def offsets_shown(page):
    return [int(text) for text in page.texts(".record .meta > b")]


def test_seeking(page, brokers):
    """The record browser seeks by offset and by time."""
    partition = next(p for p in brokers.node(1).partitions("t") if p["end_offset"] == 100)

    def expect(*bounds):
        page.until(lambda: offsets_shown(page) == list(range(*bounds)), f"the offsets {bounds}")

    def submit(start, position):
        page.fill("[name=start]", start)
        page.fill("[name=position]", position)
        page.click("form button")

    go(page, "records", topic="t", partition=partition["partition"])
    expect(99, 74, -1)
    page.click("[name=forth]")
    expect(74, 49, -1)
    submit("offset", 7)
    expect(7, 32)
    page.click("[name=back]")
    expect(0, 25)
    page.call("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
    tokyo = datetime.timezone(datetime.timedelta(hours=9))
    time = datetime.datetime.fromtimestamp(TIME // 1000 + 90, tokyo)
    submit("timestamp", f"{time:%Y-%m-%dT%H:%M:%S}")
    expect(90, 100)
    assert f"{time:%Y-%m-%d %H:%M:%S}.000" in page.texts(".record")[0]
    go(page, "records", topic="t", partition=7)
    page.wait_for_text("has no partition 7")


def expect_values(page, values):
    expected = [str(value) for value in values]
    page.until(
        lambda: page.texts(".record pre") == expected and "Reading…" not in page.text(), expected
    )


def append_numbers(brokers, numbers):
    """Distributes the numbers unevenly over the topic "all". They are also the timestamps."""
    for partition, remainders in enumerate(((0,), (1, 2), (3, 4, 5, 6))):
        records = [(TIME + n, None, b"%d" % n, []) for n in numbers if n % 7 in remainders]
        if records:
            produce(brokers, "all", partition, records)


def test_all_partitions(page, brokers):
    """The record browser merges and searches all partitions."""
    brokers.node(1).busctl("topic", "create", "all", "-p", 4, "-r", 3, "-c", "retention.ms=-1")
    append_numbers(brokers, range(1000))
    go(page, "records", topic="all")
    for newest in (999, 974, 949):
        expect_values(page, range(newest, newest - 25, -1))
        page.click("[name=forth]")
    page.fill("[name=search]", "77")
    page.click("form button")
    expect_values(page, [n for n in range(999, -1, -1) if "77" in str(n)])
    assert not page.texts("[name=forth], .omissions .notice"), page.text()
    go(page, "records", topic="all", timestamp=TIME + 500)
    expect_values(page, range(500, 525))


def test_live_tail(page, brokers):
    """The record browser follows a topic live."""
    go(page, "records", topic="all", search="00")
    expect_values(page, range(900, 0, -100))
    page.click("[name=live]")
    for end in (1001, 1002):
        append_numbers(brokers, [end - 1])
        expect_values(page, [*range(end - 1, 999, -1), *range(900, 0, -100)])
    append_numbers(brokers, range(1002, 9000))
    expect_values(page, [n for n in range(8999, 0, -1) if "00" in str(n)][:25])


def test_limited_search(page, brokers):
    """The record browser stops at a limit, and finds the origin of a dead letter."""
    # Each partition takes a request, so this reaches the limit as a long log would.
    brokers.node(1).busctl("topic", "create", "wide", "-p", 300, "-r", 1, "-c", "retention.ms=-1")
    origin = {"topic": b"all", "partition": b"0", "offset": b"3", "message": HOSTILE.encode()}
    headers = [(f"__dlq.errors.{name}", value) for name, value in origin.items()]
    produce(brokers, "wide", 299, [(TIME, None, b"dead", headers)])
    go(page, "records", topic="wide", search=HOSTILE)
    page.wait_for_text("Not read: 44 whole partitions.", "No records were found.")
    page.click("[name=continue]")
    expect_values(page, ["dead"])
    assert "partition 299" in page.text() and HOSTILE in page.texts(".header code"), page.text()
    assert not page.texts(".omissions .notice"), page.text()
    assert_inert(page)
    page.click(".origin")
    expect_values(page, range(21, 21 + 25 * 7, 7))
    brokers.node(1).busctl("topic", "delete", "wide")


def test_hostile_records(page, brokers):
    """Hostile records are only ever text."""
    records = [(TIME, HOSTILE.encode(), value, [(HOSTILE, b"<i>")]) for value in VALUES]
    produce(brokers, HOSTILE_TOPIC, 0, records)
    go(page, "records", topic=HOSTILE_TOPIC, offset=0)
    page.until(lambda: len(offsets_shown(page)) == len(VALUES), "the records")
    text, json, binary, reverse, *_, null = page.texts(".record pre")
    assert text == HOSTILE and page.texts(".record code")[:3] == [HOSTILE, HOSTILE, "<i>"]
    assert json == '{ "big": 9223372036854775807, "html": "<b>x</b>" }', json
    assert binary.startswith("0000  ff fe 00 3c") and null == "null", binary
    assert reverse == "reversed \\u202e text", reverse
    assert "Only the first 16.0 KiB are shown." in page.text()
    for name, index, start in (
        ("text", 2, "\ufffd\ufffd\\u0000<svg"),
        ("json", 1, '{\n  "big": '),
        ("hex", 0, "0000  3c 2f 70"),
        ("auto", 0, HOSTILE),
    ):
        page.click(f".segments [name={name}]")
        assert page.texts(".record pre")[index].startswith(start), (name, page.text()[:2000])
        assert_inert(page)


def entries_shown(page):
    return {cells[0]: cells[1] for cells in rows(page, "entries")}


def test_entries(page, brokers):
    """The entries of a compacted topic omit replaced, deleted and expired values."""
    first, hour = brokers.node(1), 3600000
    ttl = "-ccleanup.policy=compact,delete", f"-cretention.ms={hour}"
    first.busctl("topic", "create", "table", "-r", 3, *ttl)
    now, long = int(datetime.datetime.now().timestamp() * 1000), b"k" * 2000
    puts = [(b"replaced", b"old"), (b"deleted", b"x"), (HOSTILE.encode(), HOSTILE.encode())]
    puts += [(long + b"1", b"x"), (long + b"2", b"kept"), (long + b"3", b"x")]
    puts += [(b"busy", b"%d" % n) for n in range(1500)]
    puts += [(b"replaced", b"new"), (b"deleted", None), (long + b"1", None), (long + b"3", None)]
    records = [(now - 2 * hour, b"expired", b"x", []), *((now, *put, []) for put in puts)]
    produce(brokers, "table", 0, records)

    go(page, "topic", name="table")
    page.wait_for_text("Current entries")
    page.click(".actions a")
    expected = {"replaced": "new", "busy": "1499", HOSTILE: HOSTILE, "k" * 240 + "…": "kept"}
    page.until(lambda: entries_shown(page) == expected, "the entries")
    assert "4 entries at" in page.text() and not page.texts(".omissions .notice"), page.text()
    assert_inert(page)

    produce(brokers, "table", 0, [(now, b"replaced", None, [])])
    del expected["replaced"]
    page.until(lambda: entries_shown(page) == expected, "the deletion")
    first.busctl("topic", "delete", "table")


def test_entries_after_compaction(page, brokers):
    """An old entry is found before a long run of offsets that compaction has removed."""
    brokers.node(1).busctl("topic", "create", "sparse", "-r", 3, "-ccleanup.policy=compact")

    # busd would need millions of records for this, so a function of the page stands in for it.
    page.evaluate(
        """window.realFetch = fetch;
        window.fetch = (url, options) => {
          if (!`${url}`.includes("api/records")) return realFetch(url, options);
          const end = 1e9, offset = Number(url.searchParams.get("offset") ?? end - 500);
          const field = (n) => ({ size: `${n}`.length, base64: btoa(n) });
          const records = [...Array(3000).keys(), end - 1].filter((n) => n >= offset).slice(0, 500)
            .map((n) => ({ offset: n, timestamp: 1, key: field(n), value: field(n), headers: [] }));
          return new Response(JSON.stringify({ start_offset: 0, end_offset: end, offset, records,
            next_offset: records.at(-1).offset + 1, expired_before: -1e18 }));
        };
        0"""
    )
    go(page, "entries", topic="sparse")
    page.wait_for_text("3,001 entries at")
    assert not page.texts(".omissions .notice"), page.text()
    page.evaluate("window.fetch = realFetch; 0")


def test_other_leader(page, brokers, tmp_path):
    """The last writer and a large value are fetched from the broker that leads the partition."""
    first, second, third = brokers
    assignments = [{"PartitionIndex": 0, "BrokerIds": [2]}]
    topic = {"Name": "far", "NumPartitions": -1, "ReplicationFactor": -1, "Configs": []}
    with connection.Client(second.socket) as client:
        client.call("CreateTopics", 7, Topics=[{**topic, "Assignments": assignments}])
    value = "0123456789" * 60000
    third.busctl("produce", "far", "-X", "client.id=boiler", stdin=value + "\n")

    def writers():
        found = first.json("topic", "describe", "far")[0]["writers"]
        return [(w["client_id"], w["broker"], w["state"]) for w in found]

    harness.until(lambda: writers() == [("boiler", 3, "last writer")], "the last writer")
    go(page, "topic", name="far")
    page.wait_for_text("Last writer to leave: boiler", "on broker 3)")
    go(page, "records", topic="far")
    page.wait_for_text("Download")
    assert page.download(".download", tmp_path / "far-0-0.bin") == value.encode()
    first.busctl("topic", "delete", "far")


def test_dark_and_narrow(page):
    """The pages are dark on request, and fit a narrow screen."""

    def brightness():
        color = page.evaluate("getComputedStyle(document.body).backgroundColor")
        return int(re.findall(r"\d+", color)[0])

    light = brightness()
    page.emulate(360, 740, "dark")
    page.until(lambda: brightness() < 128 < light, "the dark colors")
    for name, parameters, text in (
        ("topics", {}, "Volume"),
        ("topic", {"name": "t"}, "retention.ms"),
        ("groups", {}, HOSTILE),
        ("queues", {}, "There are no queues"),
        ("transactions", {}, "Ongoing"),
        ("records", {"topic": HOSTILE_TOPIC}, "reversed"),
        ("", {}, "Leaders and replicas"),
    ):
        go(page, name, **parameters)
        page.wait_for_text(text)
        assert page.evaluate("document.documentElement.scrollWidth") <= 360, name
    page.emulate(1280, 900)


def test_brokers_die(page, brokers):
    """The page follows brokers that die, including its own."""
    first, _, third = brokers
    go(page, "")
    third.kill()
    page.wait_for_text("2 of 3", "Data of broker 3 is missing", "under-replicated", "Hint")
    page.until(lambda: re.search(r"Broker 3 \(\S+:\d+\) does not respond", page.text()), "its name")
    page.until(lambda: re.search(r"Under-replicated partitions: (?!__c)", page.text()), "a topic")
    page.until(lambda: len(page.texts("#map td:nth-child(4) .behind")) >= 3, "the lost replicas")
    go(page, "topic", name="t")
    page.until(lambda: "1,200" in page.texts(".tile .value"), "the offsets from the new leader")

    # The connection can also end in the middle of a poll.
    page.evaluate(
        """window.realFetch = fetch;
        window.fetch = (url, options) =>
          `${url}`.includes("offsets") ? Promise.reject(new TypeError()) : realFetch(url, options);
        0"""
    )
    page.wait_for_text("No connection", "1,200")
    page.evaluate("window.fetch = realFetch; 0")
    page.until(lambda: "No connection" not in page.text(), "the next complete poll")

    first.settings["http.listener"] = "%s:%d" % web.address(first)
    first.kill()
    page.wait_for_text("No connection", "This page shows the state at", "1,200")
    first.start()
    third.start()
    go(page, "")
    page.until(lambda: "3 of 3" in page.text() and not page.texts(".stale"), "the recovery")


def test_offline_partition(page, brokers):
    """The record browser names a partition that it cannot read."""
    first, _, third = brokers
    brokers.wait_healthy()
    assignments = [{"PartitionIndex": i, "BrokerIds": [node]} for i, node in enumerate((1, 3))]
    topic = {"Name": "lone", "NumPartitions": -1, "ReplicationFactor": -1, "Configs": []}
    with connection.Client(first.socket) as client:
        client.call("CreateTopics", 7, Topics=[{**topic, "Assignments": assignments}])
    first.busctl("produce", "lone", "-p", 0, stdin="alive\n")
    third.kill()
    go(page, "records", topic="lone")
    page.wait_for_text("Cannot read partition 1: ", "alive")


def test_no_quorum(page, brokers):
    """Without the other brokers, an empty list is shown as unknown."""
    brokers.node(2).kill()
    go(page, "queues")
    page.wait_for_text("The queues are unknown")
    go(page, "topic", name="lone")
    page.wait_for_text("The groups are unknown", "The clients are unknown")


def test_one_broker(page):
    """With one broker, the overview shows topics, queues and problems, and no page has replicas."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        bus.busctl("queue", "create", "mail")
        bus.busctl("produce", "mail", stdin="a\nb\nc\n")
        bus.busctl("group", "reset", "audit", "mail", "--to", 1, "--execute")
        page.open(web.url(bus))
        page.until(lambda: row(page, "top-queues", "mail")[1:3] == ["0", "3"], "the queue")
        assert [cells[:2] for cells in rows(page, "top-topics")] == [["mail", "3"]]
        assert "No problems" in page.text()

        for name, parameters, text in (
            ("", {}, "Waiting jobs"),
            ("topics", {}, "Volume"),
            ("topic", {"name": "mail"}, "retention.queues"),
            ("groups", {}, "audit"),
            ("group", {"name": "audit"}, "not yet committed"),
            ("queue", {"name": "mail"}, "until a retry"),
        ):
            go(page, name, **parameters)
            page.wait_for_text(text)
            shown = " ".join(page.texts(".top, .tiles, th, .card > header, .badge"))
            assert not re.search("(?i)broker|replica|leader|coordinator|in sync", shown), shown

        page.emulate(360, 740)
        go(page, "queues")
        page.wait_for_text("A service is listed too")
        assert {"Delayed", "Dead"} <= set(page.text().split())
        assert page.evaluate("(s = document.querySelector('.scroll')).scrollWidth <= s.clientWidth")

        go(page, "")
        bus.busctl("produce", "mail.dead", stdin="x\n")
        page.wait_for_text("1 problem", "Hint")


def test_device(page):
    """Topics show their use, their memory, their newest record and readers without a group."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        bus.busctl("topic", "create", "--memory", "64m", "imu")
        bus.busctl("topic", "create", "--memory", "4m", "arm", "arm.replies")
        bus.busctl("table", "create", "modes")
        bus.busctl("produce", "imu", stdin="a\nb\n")
        Member(bus, "client.id=viewer").do("assign imu 0 0")

        page.emulate(1280, 900)
        page.open(web.url(bus))
        page.until(lambda: "ago" in "".join(row(page, "top-topics", "imu memory")), "the age")
        assert row(page, "top-topics", "modes table")[-1] == "–"
        assert row(page, "top-topics", "arm service memory")

        go(page, "topic", name="imu")
        page.wait_for_text("64.0 MiB of memory", "viewer", "2 behind")


def test_absent_host_without_roles(page):
    """The absence of a host without roles causes no warning."""
    with cluster.Cluster(1, settings=web.LISTENER) as own:
        laptop = own.add({"node.roles": ""})
        assert laptop.stop() == 0
        own.wait_fenced(laptop)

        page.open(web.url(own.node(1)))
        page.wait_for_text("1 of 2", "absent")
        assert not [text for text in page.texts(".warn, .bad") if "broker" in text.lower()]


def test_no_errors(page):
    """No script has failed or violated the policy."""
    assert not page.errors
