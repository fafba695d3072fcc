# SPDX-License-Identifier: Apache-2.0
"""Tests the JSON endpoints of the web console, on a cluster of three brokers."""

import base64
import concurrent.futures
import os
import sys
import time
import urllib.parse

import cluster
import harness
import pytest
import web
import wire_member

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, share  # noqa: E402

SETTINGS = {"offsets.topic.num.partitions": 3, **wire_member.SETTINGS}
TIME = 1700000000000
ANNA = ("anna", "a long password")
ZSTD = 4


def request(via, view, login=None, **parameters):
    return web.get(via, f"/api/{view}?{urllib.parse.urlencode(parameters)}", login=login)


def get(via, view, **parameters):
    """Returns the JSON of an endpoint. Repeats the request while a broker is not ready for it."""

    def attempt():
        response = request(via, view, **parameters)
        return response.status != 503 and response

    return harness.until(attempt, f"/api/{view}").json()


def pages(via, view, **parameters):
    found = [get(via, view, **parameters)]
    while "next" in found[-1]:
        found.append(get(via, view, **parameters, **found[-1]["next"]))
    return found


def listed(via, view, **parameters):
    """Returns the entries of all pages. A page is limited in time, so even a short entry may
    continue on the next one."""
    joined = {}
    for page in pages(via, view, **parameters):
        for part in page["topics" if view == "offsets" else view]:
            entry = joined.setdefault(part["index" if view == "clients" else "name"], part)
            for member, value in part.items():
                if entry is not part and isinstance(value, list):
                    entry[member] += value
    return list(joined.values())


def entries(brokers, view, **parameters):
    """Returns the entries that all brokers have, as the first one reports them."""
    first = brokers.node(1)
    return [entry for b in brokers for entry in listed(first, view, broker=b.node, **parameters)]


def call(broker, name, version, **values):
    with connection.Client(broker.socket) as client:
        return client.call(name, version, **values)


def produce(brokers, topic, partition, batch):
    def attempt():
        data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
        leader = brokers.leader(topic, partition)
        response = call(leader, "Produce", 9, Acks=-1, TimeoutMs=60000, TopicData=data)
        return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0

    harness.until(attempt, "an acknowledgment")


def content(field):
    return field and base64.b64decode(field["base64"])


def remote_partition(brokers, topic):
    """Returns a partition that the first broker does not lead."""
    return next(p["partition"] for p in brokers.node(1).partitions(topic) if p["leader"] != 1)


def set_up(brokers):
    """Gives partition N of t the offsets 0 to 99 + N, in a plain and a compressed batch."""
    brokers.node(1).busctl("topic", "create", "t", "-p", 3, "-r", 3, "-c", "retention.ms=-1")
    for partition in range(3):
        records = [(TIME + i, b"k%d" % i, b"v%d" % i, []) for i in range(100 + partition)]
        produce(brokers, "t", partition, batches.build(records[:60]))
        produce(brokers, "t", partition, batches.build(records[60:], ZSTD))


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(0, settings=SETTINGS) as three:
        # The other brokers answer for the console although they have no HTTP listener.
        for own_settings in (web.LISTENER, {}, {}):
            three.add(own_settings, wait=False)
        three.wait_healthy()
        set_up(three)
        yield three


def test_files(brokers):
    """busd serves the console's files with a strict policy."""
    page = web.get(brokers.node(1), "/")
    assert page.status == 200 and page.headers["Content-Type"].startswith("text/html"), page
    policy = page.headers["Content-Security-Policy"]
    assert "default-src 'self'" in policy and "unsafe" not in policy, policy
    for path in (harness.SOURCE / "busd/console/web").iterdir():
        served = page if path.name == "index.html" else None
        served = served or web.get(brokers.node(1), f"/console/{path.name}")
        assert served.body == path.read_bytes(), path
    assert "Chart.js v3" in web.get(brokers.node(1), "/console/chart.min.js").text
    assert web.get(brokers.node(1), "/console/../../etc/passwd").status in (400, 404)


def test_whole_cluster(brokers):
    """One broker reports on the whole cluster."""
    first = brokers.node(1)
    state = get(first, "cluster")
    assert state["broker"] == 1 and state["controller"] == brokers.controller().node, state
    assert [(b["id"], b["host"]) for b in state["brokers"]] == [
        (b.node, b.address) for b in brokers
    ], state
    for broker in brokers:
        assert get(first, "cluster", broker=broker.node)["broker"] == broker.node
        assert get(first, "broker", broker=broker.node)["disk_free_bytes"] > 0
    (topic,) = [t for t in listed(first, "topics") if t["name"] == "t"]
    assert topic["settings"]["retention.ms"] == -1 and not topic["internal"], topic
    assert [(p["leader"], p["replicas"]) for p in topic["partitions"]] == [
        (p["leader"], p["replicas"]) for p in first.partitions("t")
    ], topic
    offsets = [t["partitions"] for t in entries(brokers, "offsets") if t["name"] == "t"]
    ends = sorted((p["partition"], p["end_offset"]) for each in offsets for p in each)
    assert ends == [(0, 100), (1, 101), (2, 102)], offsets


def test_seeks(brokers):
    """Records are found by offset and by time, on any leader."""
    for partition in range(3):

        def read(**parameters):
            page = get(brokers.node(1), "records", topic="t", partition=partition, **parameters)
            for r in page["records"]:
                i = r["offset"]
                assert (content(r["key"]), content(r["value"])) == (b"k%d" % i, b"v%d" % i), r
                assert r["timestamp"] == TIME + i, r
            return [r["offset"] for r in page["records"]], page["next_offset"]

        end = 100 + partition
        assert read(limit=2) == ([end - 2, end - 1], end)
        assert read(offset=58, limit=4) == ([58, 59, 60, 61], 62)
        assert read(offset=0, limit=500) == (list(range(end)), end)
        assert read(timestamp=TIME + 70, limit=1) == ([70], 71)
        assert read(timestamp=TIME + 1000) == read(offset=1 << 62) == ([], end)


@pytest.mark.step
def test_odd_records(brokers):
    """Null, binary and large records are returned."""
    brokers.node(1).busctl("topic", "create", "odd", "-p", 3, "-r", 3)
    partition = remote_partition(brokers, "odd")
    big = os.urandom(100000)
    headers = [("h", bytes([i])) for i in range(100)]
    odd = [(TIME, None, None, []), (TIME, b"", bytes(range(256)), headers)]
    produce(brokers, "odd", partition, batches.build(odd + [(TIME, big, big, [])] * 40, ZSTD))
    page = get(brokers.node(1), "records", topic="odd", partition=partition, offset=0)
    null, binary, large, *_ = page["records"]
    assert null["key"] is None and null["value"] is None, null
    assert content(binary["key"]) == b"" and content(binary["value"]) == bytes(range(256))
    assert binary["header_count"] == 100 and content(binary["headers"][63]["value"]) == b"\x3f"
    assert large["value"]["size"] == len(big) and content(large["value"]) == big[: 16 << 10]
    assert page["next_offset"] == len(page["records"]) < 42, "the page is not limited in bytes"
    # The worker has to search this batch for a time, because it decompresses to megabytes.
    late = [(TIME, big, big, [])] * 10 + [(TIME + 1, b"late", None, [])]
    produce(brokers, "odd", partition, batches.build(late, ZSTD))
    page = get(brokers.node(1), "records", topic="odd", partition=partition, timestamp=TIME + 1)
    assert [(r["offset"], content(r["key"])) for r in page["records"]] == [(52, b"late")], page


def test_searches(brokers):
    """A search reads a limited part of keys, values and headers."""
    first = brokers.node(1)
    first.busctl("topic", "create", "hay", "-p", 3, "-r", 3)
    where = {"topic": "hay", "partition": remote_partition(brokers, "hay")}
    needle = "n&é=%"
    text = needle.encode()
    records = [
        (TIME, text, None, []),
        (TIME, None, b"x" * 50000 + text, []),
        (TIME, text[:2], text[2:], [(needle, None)]),
        (TIME, None, text.upper(), []),
        (TIME, b"", b"", [("h", b"")] * 100 + [("h", text)]),
    ]
    produce(brokers, *where.values(), batches.build(records, ZSTD))
    for value in (b"x" * 600000, b"x" * 600000, text):
        produce(brokers, *where.values(), batches.build([(TIME, None, value, [])]))

    def search(**parameters):
        page = get(first, "records", **where, search=needle, **parameters)
        return [r["offset"] for r in page["records"]], page["next_offset"]

    assert search(offset=0, limit=2) == ([0, 1], 2)
    assert search(offset=2) == ([4], 6)
    assert search(offset=5) == ([], 6), "the search is not limited in bytes"
    assert search(offset=6) == ([7], 8)
    assert get(first, "records", **where, search=b"\xff" * 256)["records"] == []
    for length in (257, 15000):
        response = request(first, "records", **where, search="x" * length)
        assert response.status == 400 and "256 bytes" in response.text, response


def test_newest_of(brokers):
    """A response omits the records that a later one among the requested offsets replaces."""
    first = brokers.node(1)
    first.busctl("topic", "create", "keys", "-p", 3, "-r", 3)
    where = {"topic": "keys", "partition": remote_partition(brokers, "keys")}
    records = [(TIME, key, b"v", []) for key in (b"a", b"b", None, b"a", None, b"b")]
    for part in records[:2], [*records[2:], (TIME, b"a", None, [])]:
        produce(brokers, *where.values(), batches.build(part, ZSTD))

    def read(**parameters):
        page = get(first, "records", **where, **parameters)
        return [r["offset"] for r in page["records"]], page["next_offset"]

    assert read(offset=0, newest_of=100) == ([2, 4, 5, 6], 7)
    assert read(offset=0, newest_of=5) == ([1, 2, 3, 4], 5)
    assert read(offset=0, newest_of=7, limit=2) == ([2, 4], 5)
    assert read(offset=1 << 62, newest_of=(1 << 31) - 1) == ([], 7)


def test_groups_and_clients(brokers):
    """The groups and clients of other brokers are listed."""
    name = os.fsdecode(b'"quoted" \xff')
    second = brokers.node(2)
    command = [harness.BUILD / "tools/busctl/busctl", "--socket", second.socket, "consume", "t"]
    command += ["-G", name, "-X", "auto.commit.interval.ms=100"]
    consumer = second.spawn(command, "consume", env=second.environment())

    def find_group():
        groups = entries(brokers, "groups")
        ends = [offset["offset"] for group in groups for offset in group["offsets"]]
        has_committed = ends == [100, 101, 102] and len(groups) == 1
        return has_committed and groups[0]["state"] != "Reconciling" and groups[0]

    group = harness.until(find_group, "the commits", detail=consumer.tail)
    assert group["name"] == '"quoted" \\xff' and group["state"] == "Stable", group
    (member,) = group["members"]
    assert (group["type"], group["assignor"]) == ("consumer", "uniform"), group
    assert (member["type"], member["epoch"]) == ("consumer", group["epoch"]), group
    assert member["client_id"] == "busctl", member
    assert member["assignment"] == [{"topic": "t", "partitions": [0, 1, 2]}], member
    clients = listed(brokers.node(1), "clients", broker=2)
    (client,) = [client for client in clients if client["pid"] == consumer.pid]
    assert [(t["name"], t["direct"]) for t in client["topics"]] == [("t", True)], client
    consumer.stop()


def progress(brokers, name, **options):
    """Returns the rows of a group's progress, which only its coordinator may have."""
    query = {"view": "progress", "name": name, **options}
    found = [pages(brokers.node(1), broker=broker.node, **query) for broker in brokers]
    return [row for each in found for page in each for row in page["offsets"]]


def test_ages(brokers):
    """A group has the age of each oldest unread record, also where its coordinator lacks it."""
    first, hour_ms = brokers.node(1), 3600000
    first.busctl("topic", "create", "spread", "-p", 3, "-r", 1)
    now_ms = int(time.time() * 1000)
    for partition in range(3):
        for hours in 9, partition + 1, 0:
            record = now_ms - hours * hour_ms, None, b"x", []
            produce(brokers, "spread", partition, batches.build([record]))
    first.busctl("group", "reset", "late", "spread", "--to", 1, "--execute")

    def hours():
        return [row.get("oldest_ms", 0) // hour_ms for row in progress(brokers, "late")]

    harness.until(lambda: hours() == [1, 2, 3], "the ages", detail=hours)
    first.busctl("group", "delete", "late")
    first.busctl("topic", "delete", "--yes", "spread")


@pytest.mark.step
def test_acls(brokers):
    """Every broker applies the ACLs to the HTTP client."""
    first = brokers.node(1)
    first.busctl("user", "add", ANNA[0], stdin=ANNA[1] + "\n")
    first.busctl("topic", "create", "private", "-p", 3, "-r", 3, "-c", "access.read=user:bert")
    first.busctl("acl", "add", "-x", "anna", "-t", "odd", "-g", "open", "-o", "describe")
    first.busctl("acl", "add", "-x", "anna", "-t", "private", "-t", "own", "-o", "read")
    first.busctl("acl", "add", "-x", "bert", "-t", "t", "-o", "read")
    first.busctl("acl", "add", "-x", "bert", "--cluster", "-o", "describe")
    first.busctl("acl", "add", "-x", "bert", "--group", "hidden", "-o", "read")
    first.busctl("group", "reset", "hidden", "odd", "--to", 0, "--execute")
    first.busctl("group", "reset", "open", "odd", "t", "--to", 0, "--execute")
    for broker in brokers:
        harness.until(lambda: len(broker.json("acl", "list")) == 7, "the ACLs")

    def names(view, **options):
        return {entry["name"] for entry in entries(brokers, view, **options)}

    assert names("topics") >= {"t", "odd", "private"} and "hidden" in names("groups")
    assert {"t", "odd"} & names("topics", login=ANNA) == {"odd"}
    assert {"t", "odd", "private"} & names("offsets", login=ANNA) == {"odd"}
    assert progress(brokers, "hidden") and not progress(brokers, "hidden", login=ANNA)
    assert {row["topic"] for row in progress(brokers, "open", login=ANNA)} == {"odd"}
    groups = {group["name"]: group for group in entries(brokers, "groups", login=ANNA)}
    assert "hidden" not in groups and {o["topic"] for o in groups["open"]["offsets"]} == {"odd"}
    with connection.Client(brokers.node(2).socket) as client:
        client.call("ApiVersions", 0)
        assert entries(brokers, "clients") and not entries(brokers, "clients", login=ANNA)
    assert any("left_ms" in writer for writer in entries(brokers, "clients", writers_of="odd"))
    assert not entries(brokers, "clients", writers_of="odd", login=ANNA)
    for broker in brokers:
        state = get(first, "cluster", broker=broker.node, login=ANNA)
        assert state["user"] == "anna" and "host" not in state["brokers"][0], state
        assert "version" not in get(first, "broker", broker=broker.node, login=ANNA)
    for topic in ("t", "odd", "private"):
        for partition in range(3):
            for search in ("", "v"):
                where = {"topic": topic, "partition": partition, "search": search}
                response = request(first, "records", **where, login=ANNA)
                assert response.status == 403, response
    # A hidden topic is indistinguishable from one that does not exist.
    first.busctl("acl", "add", "-x", "bert", "-t", "absent", "-o", "read")
    assert request(first, "records", topic="absent", login=ANNA).status == 403
    # Settings need DescribeConfigs, which Describe does not imply.
    for kind, name in ("topic", "odd"), ("group", "open"):
        view = f"{kind}-settings"
        assert request(first, view, name=name, login=ANNA).status == 403
        first.busctl("acl", "add", "-x", "anna", f"--{kind}", name, "-o", "describe-configs")
        assert get(first, view, name=name, login=ANNA)["settings"]
    # The leader knows the name of the user.
    first.busctl("topic", "create", "own", "-p", 3, "-r", 3, "-c", "access.read=user:anna")
    for partition in range(3):
        leader = brokers.leader("own", partition)
        harness.until(lambda: "own" in leader.busctl("topic", "list").stdout, "the metadata")
        assert get(first, "records", topic="own", partition=partition, login=ANNA)["records"] == []


@pytest.mark.step
def test_jobs(brokers):
    """The jobs of a queue come from its coordinator, and need the right to read their topic."""
    first = brokers.node(1)

    # The coordinator of one of these is another broker, which must wait for the leaders.
    names = [f"queue-{n}" for n in range(4)]
    for name in names:
        first.busctl("queue", "create", name, "-p", 3)
    coordinators = {
        group["name"]: broker.node
        for broker in brokers
        for group in listed(first, "groups", broker=broker.node)
    }
    name = next(name for name in names if coordinators[name] != 1)
    where = {"name": name, "broker": coordinators[name]}

    topic_id = call(first, "Metadata", 12, Topics=[{"Name": name}])["Topics"][0]["TopicId"]
    for partition in range(3):
        first.busctl("produce", name, "-p", partition, stdin="job\n" * 40)
        with connection.Client(brokers.leader(name, partition).socket) as client:
            worker = share.Worker(client, name, topic_id)
            worker.partitions = (partition,)
            assert len(worker.take(40)) == 40
            retries = [
                share.batch(n, n, share.RELEASE, DelayMs=3600000, Reason="secret")
                for n in range(40)
            ]
            assert worker.ack(*retries, partition=partition) == 0

    jobs = get(first, "jobs", **where)["jobs"]
    expected = [("delayed", p, n, "secret") for p in range(3) for n in range(40)][:100]
    assert [(j["state"], j["partition"], j["offset"], j["error"]) for j in jobs] == expected

    first.busctl("acl", "add", "-x", "anna", "-t", name, "-g", name, "-o", "describe")
    harness.until(lambda: get(first, "jobs", **where, login=ANNA)["is_denied"], "the ACL")
    assert get(first, "jobs", **where, login=ANNA)["jobs"] == []
    assert request(first, "jobs", name="hidden", login=ANNA).status == 403
    for name in names:
        first.busctl("queue", "delete", name)
    assert request(first, "jobs", **where).status == 404


@pytest.mark.root
def test_anonymous():
    """http.anonymous.access=describe does not allow reading records."""
    settings = {**web.LISTENER, "socket.mode": "0600", "http.anonymous.access": "describe"}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        link = web.connect(bus)
        link.close()
        with harness.as_user(harness.NOBODY):
            link.connect()
        assert web.request(link, "/api/topics").json()["topics"][0]["name"] == "t"
        for path in "/api/records?topic=t", "/api/jobs?name=t":
            response = web.request(link, path)
            assert response.status == 403 and "login" in response.text, response
        link.close()


@pytest.mark.root
def test_anonymous_reader():
    """http.anonymous.access=read does not override access.read."""
    settings = {**web.LISTENER, "socket.mode": "0600", "http.anonymous.access": "read"}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("topic", "create", "open")
        bus.busctl("topic", "create", "writable", "-caccess.read=self")
        bus.busctl("topic", "create", "closed", "-caccess.read=self", "-caccess.write=self")
        link = web.connect(bus)
        link.close()
        with harness.as_user(harness.NOBODY):
            link.connect()
        shown = set(web.topic_ids(lambda path: web.request(link, path)))
        assert shown == {"open", "writable"}, shown
        assert web.request(link, "/api/topic-settings?name=closed").status == 403
        for topic, status in (("open", 200), ("writable", 403), ("closed", 403)):
            response = web.request(link, f"/api/records?topic={topic}")
            assert response.status == status, (topic, response)
        link.close()


def test_bad_requests(brokers):
    """Bad requests get clear errors."""
    for status, word, view, parameters in (
        (404, "endpoint", "nothing", {}),
        (404, "no broker 9", "offsets", {"broker": 9}),
        (400, "broker", "offsets", {"broker": "one"}),
        (400, "entry", "topics", {"entry": -1}),
        (400, "name", "topic-settings", {}),
        (400, "name", "progress", {}),
        (404, "none", "topic-settings", {"name": "none"}),
        (400, "group", "group-settings", {"name": "g" * 300}),
        (400, "topic", "records", {}),
        (400, "topic", "records", {"topic": "../t"}),
        (404, "no topic", "records", {"topic": "none"}),
        (404, "no partition 3", "records", {"topic": "t", "partition": 3}),
        (400, "limit", "records", {"topic": "t", "limit": 501}),
        (400, "not both", "records", {"topic": "t", "offset": 1, "timestamp": 1}),
    ):
        response = request(brokers.node(1), view, **parameters)
        assert response.status == status and word in response.text, (view, parameters, response)
    assert get(brokers.node(1), "topics", entry=(1 << 31) - 1) == {"topics": []}


def test_paging():
    """Long views come in pages."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        sizes = {"a": 1, "b": 2500, "c": 700}
        for name, size in sizes.items():
            bus.busctl("topic", "create", name, "-p", size)
        expected = [(name, i) for name, size in sizes.items() for i in range(size)]
        for view in ("topics", "offsets"):
            found = [
                [(t["name"], p["partition"]) for t in page["topics"] for p in t["partitions"]]
                for page in pages(bus, view)
            ]
            assert sum(found, []) == expected and max(map(len, found)) <= 1000, view
        assert not list(bus.data.glob("topics/*")), "looking at partitions has created them"
        assert bus.stop() == 0, bus.busd.tail()


def test_paging_of_groups():
    """A page of groups begins with the entry that the request names."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        bus.busctl("queue", "create", "queue")
        bus.busctl("topic", "create", "t")
        for name in "first", "second":
            bus.busctl("group", "reset", name, "t", "--to", 0, "--execute")

        names = [group["name"] for group in listed(bus, "groups")]
        assert sorted(names) == ["first", "queue", "second"]
        for entry, name in enumerate(names):
            assert get(bus, "groups", entry=entry)["groups"][0]["name"] == name
        assert get(bus, "groups", entry=len(names))["groups"] == []


def test_rights_change_during_query():
    """If a change of rights fails another broker's query, the next one does not get its records."""
    with cluster.Cluster(0, settings=SETTINGS) as two:
        first, second = two.add(web.LISTENER), two.add()
        first.busctl("user", "add", ANNA[0], stdin=ANNA[1] + "\n")
        for topic in "held", "next":
            second.busctl("topic", "create", topic, "-r", 1)
            second.busctl("produce", topic, stdin=f"{topic}\n")
            second.busctl("acl", "add", "-x", "anna", "-t", topic, "-o", "read")

        hold, faults = second.directory / "hold", second.directory / "faults"
        second.stop()
        second.start(env=second.environment(fault="worker:pread@held-0:1+:hold", when=hold))
        two.wait_healthy()
        assert get(first, "records", topic="held", login=ANNA)["records"]

        hold.touch()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            try:
                pending = pool.submit(request, first, "records", topic="held", login=ANNA)
                harness.until(lambda: faults.exists() and faults.read_text(), "the read")
                second.busctl("acl", "add", "-x", "bert", "-t", "held", "-o", "read")
            finally:
                hold.unlink()
            assert pending.result().status == 503

        (record,) = get(first, "records", topic="next", login=ANNA)["records"]
        assert content(record["value"]) == b"next"


def test_failed_broker(brokers):
    """A request for a broker that is stopped or killed fails, and the others succeed."""
    first, second, third = brokers
    with third.paused():
        # The request is still waiting for that broker when its client leaves.
        abandoned = web.connect(first)
        abandoned.request("GET", "/api/groups?broker=3")
        assert get(first, "broker", broker=2)["version"]
        abandoned.close()
        waiting = web.connect(first)
        waiting.request("GET", "/api/offsets?broker=3")
        assert get(first, "cluster")["broker"] == 1
        third.kill()
        response = web.Response(waiting.getresponse())
    assert response.status == 503 and "broker 3" in response.text, response
    assert request(first, "offsets", broker=3).status == 503
    for partition in range(3):
        assert get(first, "records", topic="t", partition=partition, limit=1)["records"]
    harness.until(lambda: get(first, "broker", broker=2)["problems"], "a problem")
    third.start()
    assert get(first, "cluster", broker=3)["broker"] == 3
    assert second.stop() == 0, second.busd.tail()


def test_classic_group():
    """A classic group is shown with its assignment."""
    with harness.Bus(settings={**web.LISTENER, **wire_member.SETTINGS}) as bus:
        bus.start()
        member = wire_member.Member(bus, "old", session_ms=60000)
        member.start_join()
        assert member.read_join()[0] == 0
        # Version 0, partition 1 of the topic t, and no user data.
        member.send_sync({member.id: "\0\0\0\0\0\1\0\1t\0\0\0\1\0\0\0\1\0\0\0\0"})
        assert member.read_sync() == 0
        (group,) = listed(bus, "groups")
        assert (group["type"], group["epoch"], group["assignor"]) == ("classic", 1, "range"), group
        (shown,) = group["members"]
        assert shown["type"] == "classic" and "epoch" not in shown, shown
        assert shown["assignment"] == [{"topic": "t", "partitions": [1]}], shown
