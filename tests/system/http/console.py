# SPDX-License-Identifier: Apache-2.0
"""Uses the web console in headless Chromium, on a cluster of three brokers."""

import datetime
import re
import shutil
import sys
import urllib.parse

import browser
import cluster
import harness
import tap
import web

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection  # noqa: E402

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


def produce(brokers, topic, partition, records):
    def attempt():
        batch = batches.build(records)
        data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
        with connection.Client(brokers.leader(topic, partition).socket) as client:
            response = client.call("Produce", 9, Acks=-1, TimeoutMs=60000, TopicData=data)
        return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0

    harness.until(attempt, "an acknowledgment")


def go(page, name, /, **parameters):
    page.evaluate(f"location.hash = '#/{name}?{urllib.parse.urlencode(parameters)}'")


def rows(page, table):
    return [re.split(r"\s*\t\s*", row.strip()) for row in page.texts(f"#{table} tbody tr")]


def row(page, table, first_cell):
    return next((cells for cells in rows(page, table) if cells[0] == first_cell), [])


def chart_points(page, label):
    """Returns the values that Chart.js has for a series."""
    return page.evaluate(f"""Object.values(Chart.instances).flatMap((chart) => chart.data.datasets)
        .find((series) => series.label === "{label}")?.data.map((point) => point.y) ?? []""")


def assert_inert(page):
    assert page.texts("main img, main script, main svg, main pre b") == []


def overview(page, brokers):
    page.wait_for_text("3 of 3", f"controller: broker {brokers.controller().node}", "in sync")
    page.until(lambda: len(page.texts("#map tr:last-child .replica")) == 9, "the replicas")
    for broker in brokers:
        cell = f"#map tr:last-child td:nth-child({broker.node + 1})"
        page.until(
            lambda: page.texts(f"{cell} .leader")
            == [str(p["partition"]) for p in broker.partitions("t") if p["leader"] == broker.node],
            f"the leaders on {broker}",
        )


def throughput(page, brokers):
    partition = next(p for p in brokers.node(1).partitions("t") if p["leader"] != 1)["partition"]
    page.click("nav a[href='#/topics']")
    page.until(lambda: 0 in chart_points(page, "t"), "a rate of zero")
    produce(brokers, "t", partition, [(TIME, None, b"more", [])] * 900)
    page.until(lambda: any(chart_points(page, "t")), "a rate above zero")
    page.until(lambda: "1,200" in row(page, "topics", "t"), "the records of all leaders")
    page.fill("input[type=search]", "PROTO")
    assert [cells[0].split()[0] for cells in rows(page, "topics")] == [HOSTILE_TOPIC]
    page.click("#topics a")
    page.wait_for_text(HOSTILE_TOPIC, "No group reads this topic.")


def groups_and_clients(page, brokers):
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


def offsets_shown(page):
    return [int(text) for text in page.texts(".record .meta > b")]


def seeking(page, brokers):
    partition = next(p for p in brokers.node(1).partitions("t") if p["end_offset"] == 100)

    def expect(first, end):
        page.until(lambda: offsets_shown(page) == list(range(first, end)), f"offset {first}")

    def submit(start, position):
        page.fill("[name=start]", start)
        page.fill("[name=position]", position)
        page.click("form button")

    go(page, "records", topic="t", partition=partition["partition"])
    expect(75, 100)
    page.click(".toolbar button")
    expect(50, 75)
    submit("offset", 7)
    expect(7, 32)
    page.call("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
    tokyo = datetime.timezone(datetime.timedelta(hours=9))
    time = datetime.datetime.fromtimestamp(TIME // 1000 + 90, tokyo)
    submit("timestamp", f"{time:%Y-%m-%dT%H:%M:%S}")
    expect(90, 100)
    assert f"{time:%Y-%m-%d %H:%M:%S}.000" in page.texts(".record")[0]
    go(page, "records", topic="t", partition=7)
    page.wait_for_text("has no partition 7")


def hostile_records(page, brokers):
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


def dark_and_narrow(page, _):
    def brightness():
        color = page.evaluate("getComputedStyle(document.body).backgroundColor")
        return int(re.findall(r"\d+", color)[0])

    light = brightness()
    page.emulate(360, 740, "dark")
    page.until(lambda: brightness() < 128 < light, "the dark colors")
    for name, parameters, text in (
        ("topics", {}, "Volume"),
        ("topic", {"name": "t"}, "Browse records"),
        ("groups", {}, HOSTILE),
        ("records", {"topic": HOSTILE_TOPIC}, "reversed"),
        ("", {}, "Leaders and replicas"),
    ):
        go(page, name, **parameters)
        page.wait_for_text(text)
        assert page.evaluate("document.documentElement.scrollWidth") <= 360, name
    page.emulate(1280, 900)


def brokers_die(page, brokers):
    first, _, third = brokers
    go(page, "")
    third.kill()
    page.wait_for_text("2 of 3", "Data of broker 3 is missing", "under-replicated", "Remedy")
    page.until(lambda: len(page.texts("#map td:nth-child(4) .behind")) >= 3, "the lost replicas")
    go(page, "topic", name="t")
    page.until(lambda: "1,200" in page.texts(".tile .value"), "the offsets from the new leader")

    first.settings["http.listener"] = "%s:%d" % web.address(first)
    first.kill()
    page.wait_for_text("No connection", "This page shows the state at", "1,200")
    first.start()
    third.start()
    go(page, "")
    page.until(lambda: "3 of 3" in page.text() and not page.texts(".stale"), "the recovery")


def main():
    with cluster.Cluster(3, settings={**SETTINGS, **web.LISTENER}) as brokers:
        first = brokers.node(1)
        first.busctl("topic", "create", "t", "-p", 3, "-r", 3, "-c", "retention.ms=-1")
        first.busctl("topic", "create", HOSTILE_TOPIC, "-r", 3, "-c", "retention.ms=-1")
        for partition in range(3):
            records = [(TIME + 1000 * i, None, b"v", []) for i in range(100)]
            produce(brokers, "t", partition, records)
        with browser.Browser() as page:
            page.emulate(1280, 900)
            page.open(web.url(first))
            for name, case in (
                ("the overview shows the controller, leaders and replicas", overview),
                ("throughput includes partitions that other brokers lead", throughput),
                ("groups and clients, also with hostile names", groups_and_clients),
                ("the record browser seeks by offset and by time", seeking),
                ("hostile records are only ever text", hostile_records),
                ("the pages are dark on request, and fit a narrow screen", dark_and_narrow),
                ("the page follows brokers that die, including its own", brokers_die),
            ):
                tap.run(name, case, page, brokers)
            tap.case("no script has failed or violated the policy", not page.errors, page.errors)


if shutil.which(browser.PROGRAM):
    main()
else:
    tap.missing_dependency("the web console in a browser", browser.PROGRAM)
tap.done()
