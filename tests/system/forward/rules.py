# SPDX-License-Identifier: Apache-2.0
"""The rules of docs/design/forwarding.md. Each case runs in both directions."""

import json
import os
import pwd
import re
import shutil
import time

import forwarding
import harness
import kafka_wire
import pytest
import web
from forwarding import GROUP, ONCE, REFRESH, create, expect, noise, records, send, values

YEAR_AHEAD = int(time.time() + 365 * 86400) * 1000
STRICT = "-c", "message.timestamp.after.max.ms=3600000"

pytestmark = forwarding.NEEDS


def send_rows(bus, topic, *rows):
    send(bus, topic, map(json.dumps, rows), "-J")


def metric(link, name):
    text = web.get(link.edge, "/metrics").body.decode()
    return int(re.search(rf'(?m)^shmbus_link_{name}{{group="{GROUP}"}} (\d+)', text)[1])


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_selects_its_topics(direction):
    """{direction}: only the arguments select topics."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "shared", "shmbus-forward.other", "valves")
        for topic in "shared", "shmbus-forward.other", "valves":
            send(source, topic, "a")
        link.forward(direction, "^sh", "misspelt", properties=REFRESH)
        expect(target, "shared", "a")
        link.wait_health("link_stuck", "misspelt does not exist")
        create(source, "misspelt")
        link.edge.wait_problem("link_stuck", present=False)
        assert not re.search("valves|other", target.busctl("topic", "list").stdout)
        assert not any(group["members"] for group in link.center.json("group", "list"))


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_fits_the_target(direction):
    """{direction}: what the source took fits the target."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        target.busctl("config", "set", "log.message.timestamp.after.max.ms=3600000")
        create(source, "new", "old", "-c", "retention.ms=30d")
        create(target, "old", "-c", "max.message.bytes=4000")
        report, small = "all well; " * 200000, [noise(1000) for _ in range(12)]
        send_rows(source, "new", {"value": "odd", "timestamp": YEAR_AHEAD})
        send(source, "new", [report], "-X", "compression.type=zstd")
        send(source, "old", small)
        forwarder = link.forward(direction, "new", "old")
        expect(target, "new", ["odd", report])
        expect(target, "old", small)
        assert "2592000000" in target.busctl("--json", "topic", "describe", "-a", "new").stdout
        forwarder.wait_for_line("the target old has retention.ms=604800000")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_copies_of_tables(direction):
    """{direction}: a new copy of a table has its ttl and no size limit; an old one gets a hint."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        target.busctl("config", "set", "log.retention.bytes=7654321")
        create(target, "old", "-c", "cleanup.policy=compact,delete")
        for name in "new", "old":
            source.busctl("table", "create", "--ttl", "1234567ms", name)
            source.busctl("table", "put", name, "camera", "up")

        def expires_like_source(name):
            text = target.busctl("--json", "topic", "describe", "-a", name).stdout
            return "1234567" in text and "7654321" not in text

        forwarder = link.forward(direction, "new", "old")
        expect(target, "new", ["up"])
        expect(target, "old", ["up"])
        assert expires_like_source("new") and not expires_like_source("old")

        (command,) = re.findall("busctl (topic alter .*)", forwarder.err())
        target.busctl(*command.split())
        assert expires_like_source("old")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_reports_its_state(direction):
    """{direction}: busd knows of an outage and of a crash."""
    with forwarding.link() as link:
        source, target = link.ends(direction)

        def state():
            groups = web.get(link.edge, "/api/groups").json()["groups"]
            return groups[0].get("link", {}).get("state")

        create(source, "t")
        send(source, "t", "a")
        quick = {**REFRESH, "message.timeout.ms": 2000}
        forwarder = link.forward(direction, "--max-outage", "1s", "t", properties=quick)
        expect(target, "t", "a")
        harness.until(lambda: state() == "connected", "a report")
        link.center.stop()
        link.wait_health("link_down", f"{GROUP}: cannot connect")
        assert state() == "disconnected" and metric(link, "silence_seconds") >= 1
        forwarder.kill()
        link.edge.expect_restart()
        link.wait_health("link_stopped", GROUP)
        assert state() == "stopped"
        link.edge.busctl("topic", "delete", GROUP)
        link.edge.wait_problem("link_stopped", present=False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_keeps_positions(direction):
    """{direction}: positions outlast the group, and count skips."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "unused", "probe")

        def run_until(topic, value, expected):
            send(source, topic, value)
            forwarder = link.forward(direction, "t", "unused", "probe")
            expect(target, topic, expected)
            harness.until(lambda: len(link.positions()) == 3, "all positions")
            assert forwarder.stop() == 0

        run_until("t", "a", "a")
        group = harness.until(lambda: source.json("group", "list"), "a group")[0]["group"]
        send(source, "t", "XYZ")
        source.busctl("group", "reset", group, "t", "--to", "end", "--execute")
        send(source, "unused", "XY")
        source.busctl("topic", "delete-records", "--yes", "unused:0", "--before", "offset", 2)
        run_until("unused", "a", "a")
        source.busctl("group", "delete", group)
        run_until("t", "b", "ab")
        assert metric(link, "skipped_records_total") == 5

        send(link.edge, GROUP, ["invalid"], "--key", "t-0")
        run_until("probe", "a", "a")
        assert metric(link, "waiting") == 1 and values(target, "t") == list("ab")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_restored_source(direction):
    """{direction}: a restored source repeats nothing."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "ab")
        forwarder = link.forward(direction, "t")
        expect(target, "t", "ab")
        assert forwarder.stop() == 0
        source.stop()
        shutil.copytree(source.data, link.directory / "copy")
        source.start()
        send(source, "t", "c")
        forwarder = link.forward(direction, "t")
        expect(target, "t", "abc")
        assert forwarder.stop() == 0
        source.stop()
        shutil.rmtree(source.data)
        shutil.move(link.directory / "copy", source.data)
        source.start()
        send(source, "t", "de")
        link.forward(direction, "t")
        expect(target, "t", "abcde")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_copied_headers(direction):
    """{direction}: a copied origin is no loop."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        cluster = target.json("status")[0]["cluster_id"]
        for value, topic in ("loop", "t"), ("copy", "jobs"):
            origin = {"key": "bus_origin", "value": f"{cluster}/{topic}"}
            send_rows(source, "t", {"value": value, "headers": [origin]})
        forwarder = link.forward(direction, "t")
        expect(target, "t", ["copy"])
        assert cluster not in str(records(target, "t"))
        assert forwarder.stop() == 0 and metric(link, "looped_records_total") == 1


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_user_header(direction):
    """{direction}: the name of a record's sender is not forwarded."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        headers = [("bus_user", pwd.getpwuid(os.geteuid()).pw_name), ("a", "b")]
        with kafka_wire.Client(source.socket) as client:  # libbus would drop the first header
            assert client.produce_headers("t", "job", headers) is None
        assert [each["key"] for each in records(source, "t")[0]["headers"]] == ["bus_user", "a"]

        link.forward(direction, "t")
        expect(target, "t", ["job"])
        assert [each["key"] for each in records(target, "t")[0]["headers"]] == ["a", "bus_origin"]


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_new_password(direction):
    """{direction}: a new password needs no restart."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "a")
        quick = {**REFRESH, "message.timeout.ms": 2000}
        forwarder = link.forward(direction, ONCE, "t", properties=quick)
        expect(target, "t", "a")
        link.center.busctl("user", "passwd", "site", stdin="another secret\n")
        send(source, "t", "b")
        link.wait_health("link_down", "authentication")
        with open(forwarder.properties, "a") as file:
            file.write("sasl.password=another secret\n")
        expect(target, "t", "ab")
        link.edge.wait_problem("link_down", present=False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_shares_a_slow_link(direction):
    """{direction}: an alarm passes a backlog.

    The backlog would take six minutes."""
    with forwarding.link(relay={"rate": 20000}) as link:
        source, target = link.ends(direction)
        for bus in source, target:
            create(bus, "backlog", "-p", 12)
            create(bus, "alarms")
        rows = (json.dumps({"value": noise(4000), "partition": n % 12}) for n in range(2400))
        send(source, "backlog", rows, "-J", "-X", "batch.size=16384")
        link.forward(direction, "backlog", "alarms")
        harness.until(lambda: values(target, "backlog"), "the start of the backlog")
        send(source, "alarms", "a")
        expect(target, "alarms", "a")


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_rejected_record(way):
    """{way}: a rejected record waits, or is moved."""
    direction, *mode = way.split()
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "other")
        create(target, "t", *STRICT)
        odd = {"value": "odd", "timestamp": YEAR_AHEAD}
        send_rows(source, "t", {"value": "a"}, {"value": "b"}, odd, {"value": "c"})
        send(source, "other", "x")
        arguments = direction, *mode, "--dead-letters", "dead", "t", "other"
        forwarder = link.forward(*arguments)
        link.wait_health("link_stuck", "t-0 waits at offset 2: .*cannot write its dead letter")
        send(source, "other", "y")
        expect(target, "other", "xy")
        expect(target, "t", "ab")
        assert set(re.findall(r"(\S+ waits[^:]*)", forwarder.err())) == {"t-0 waits at offset 2"}
        assert metric(link, "waiting") == 1

        create(link.edge, "dead")
        expect(target, "t", "abc")
        expect(link.edge, "dead", ["odd"])
        headers = records(link.edge, "dead")[0]["headers"]
        assert {"key": "__dlq.errors.offset", "value": "2"} in headers, headers
        link.wait_health("link_records_skipped", "t-0 has 0 skipped records and 1 dead")
        assert metric(link, "dead_letters_total") == 1


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_closed_topics(way):
    """{way}: a closed topic stops only itself."""
    direction, *mode = way.split()
    with forwarding.link(unprivileged=True) as link:
        source, target = link.ends(direction)
        for bus in source, target:
            create(bus, "s.free", "s.unreadable", "s.unwritable", "-p", 4)
        send(source, "s.unreadable", "a", "-p", 0)
        link.deny(target, "s.unwritable", "write")
        send_rows(source, "s.unwritable", *({"value": str(n), "partition": n} for n in range(4)))
        link.forward(direction, *mode, "^s[.]", properties=REFRESH)
        expect(target, "s.unreadable", "a")
        link.wait_health("link_stuck", "s.unwritable waits: cannot write")
        send(source, "s.free", "a", "-p", 0)
        expect(target, "s.free", "a")
        target.busctl("acl", "remove", "--deny", "-y", "-t", "s.unwritable")
        expect(target, "s.unwritable", "0123")

        link.deny(source, "s.unreadable", "all")
        link.wait_health("link_stuck", "s.unreadable.* waits.*cannot read")
        for topic in "s.free", "s.unreadable":
            send(source, topic, "b", "-p", 0)
        expect(target, "s.free", "ab")
        source.busctl("acl", "remove", "--deny", "-y", "-t", "s.unreadable")
        expect(target, "s.unreadable", "ab")
        link.edge.wait_problem("link_stuck", present=False)
