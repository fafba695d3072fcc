# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward prevents or reports losses and repeats when a log, its positions or a whole
cluster is replaced."""

import copy
import json
import re
import shutil
import signal
import sys
import time

import cluster
import forwarding
import harness
import pytest
import web
from forwarding import GROUP, ONCE, REFRESH, create, expect, noise, records, send, values

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

START_MS = int(time.time() * 1000)
SKIPPED = "link_records_skipped"
LOST = "t-0 may have lost unread records"
RESTORED = "may have repeated.*position was restored or deleted"
CAUGHT_UP = "t-0 may have a new log; the link had forwarded all"

pytestmark = forwarding.NEEDS


def forward_all(link, direction, expected, *mode, **options):
    """Runs a forwarder until the target has these values and the source's group shows that."""
    forwarder = link.forward(direction, *mode, "^t", **options)
    expect(link.ends(direction)[1], "t", expected)
    if direction == "--to":
        harness.until(lambda: link.lag().get("t") == 0, "a commit")
    else:
        link.wait_remote_offset(len(expected))
    return forwarder


def expect_only_logged(forwarder):
    """The link was caught up when it last saw the log."""
    forwarder.wait_for_line(CAUGHT_UP)
    assert LOST not in forwarder.err(), forwarder.tail()


def expect_new_log(forwarder, direction):
    """With --from, a librdkafka that knows topic ids may report the new id first."""
    if direction == "--to":
        expect_only_logged(forwarder)
    else:
        forwarder.wait_for_line(f"{CAUGHT_UP}|{LOST}")


def recreated_while_stuck(new, direction, *mode):
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        create(target, "t", "-c", "max.message.bytes=1000")
        send(source, "t", [noise(4000), "X"])
        forwarder = link.forward(direction, *mode, "t", properties=REFRESH)
        link.wait_health("link_stuck", "t-0 waits at offset 0")
        forwarder.signal(signal.SIGSTOP)
        source.busctl("topic", "delete", "t")
        create(source, "t")
        send(source, "t", new)
        forwarder.signal(signal.SIGCONT)
        link.wait_health(SKIPPED, f"t-0 has 2 skipped.*{LOST}")
        expect(target, "t", new)
        link.edge.wait_problem("link_stuck", present=False)


@pytest.mark.parametrize("way", forwarding.MODES, ids=" ".join)
def test_stuck_log_recreated(way):
    """A stuck log is recreated."""
    recreated_while_stuck("abc", *way)


def memory_topic(direction, forwarded):
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "--memory", "4m")
        create(source, "t.disk")
        send(source, "t", forwarded)
        assert forward_all(link, direction, forwarded).stop() == 0
        send(source, "t", "X")
        source.kill()
        source.remove_shared_memory()
        source.start()
        send(source, "t", "bcd")
        forwarder = link.forward(direction, "^t")
        expect(target, "t", forwarded + "bcd")
        expect_only_logged(forwarder)
        assert "t.disk-0 may" not in forwarder.err()


def continue_at(link, direction, forwarder, offset):
    """Expects the report of a lost position. --from also waits for an operator's offset."""
    if direction == "--from":
        link.wait_health("link_stuck", "t-0 waits.*position was restored or deleted")
        assert "c" not in values(link.edge, "t")
        group = re.search(r"reset the remote group (\S+)", forwarder.err())[1]
        link.center.busctl("group", "reset", group, "t", "--to", "offset", offset, "--execute")
    link.wait_health(SKIPPED, RESTORED)


def deleted_positions(direction, is_running):
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "ab")
        if is_running:  # the group may not have the position yet
            forwarder = link.forward(direction, ONCE, "^t", properties=REFRESH)
            expect(target, "t", "ab")
        else:
            assert forward_all(link, direction, "ab").stop() == 0
        link.edge.busctl("topic", "delete", GROUP)
        if not is_running:
            forwarder = link.forward(direction, "^t", properties=REFRESH)
        continue_at(link, direction, forwarder, 2)
        send(source, "t", "c")
        expect(target, "t", "abc")


def copy_files(bus, backup):
    bus.stop()
    shutil.copytree(bus.data, backup)
    bus.start()


def restore(bus, backup, is_file_copy=True):
    bus.stop()
    bus.remove_shared_memory()
    shutil.rmtree(bus.data)
    if is_file_copy:
        shutil.move(backup, bus.data)
    else:
        bus.busctl("restore", backup, bus.data)
    bus.start()


def restore_old_position(link, direction, is_file_copy, *mode):
    """Forwards "ab", restores the position between them, and adds "c". A backup gets a new cluster
    id. A copy of the files keeps the old one."""
    source, backup = link.ends(direction)[0], link.directory / "backup"
    create(source, "t", "t.idle")
    send(source, "t", "a")
    assert forward_all(link, direction, "a", *mode).stop() == 0
    send(source, "t", "b")
    if is_file_copy:
        copy_files(link.edge, backup)
    else:
        link.edge.busctl("backup", backup)
    forwarder = forward_all(link, direction, "ab", *mode)
    assert forwarder.stop() == 0 and "t-0 may have" not in forwarder.err(), forwarder.tail()
    restore(link.edge, backup, is_file_copy)
    send(source, "t", "c")


def restored_gateway(direction, is_file_copy):
    with forwarding.link() as link:
        restore_old_position(link, direction, is_file_copy)
        # A reset must also take effect if the next regular refresh is later than our deadline.
        rarely = {"topic.metadata.refresh.interval.ms": 72000}
        forwarder = link.forward(direction, "^t", properties=REFRESH if is_file_copy else rarely)
        # Even now, the remote cluster cannot move the position back.
        continue_at(link, direction, forwarder, 0)
        expect(link.ends(direction)[1], "t", "abc", repeats=direction == "--to")
        link.edge.wait_problem("link_stuck", present=False)


@pytest.mark.parametrize("way", forwarding.MODES, ids=" ".join)
def test_restored_without_group(way):
    """A restore without a group raises no false alarm."""
    direction, *mode = way
    with forwarding.link() as link:
        restore_old_position(link, direction, True, *mode)
        link.center.busctl("acl", "add", "-x", "site", "--deny", "-g", "*", "-o", "all")
        forwarder = link.forward(direction, *mode, "t")
        expect(link.ends(direction)[1], "t", "abc", repeats=direction == "--to")
        if direction == "--to":
            forwarder.wait_for_line("t-0 has unknown records")
        assert forwarder.stop() == 0 and "may have" not in forwarder.err(), forwarder.tail()


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_stuck_log_recreated_empty(direction):
    """{direction}: a stuck log is recreated empty."""
    recreated_while_stuck("", direction)


def wait_bookmark(link):
    link.wait_remote_offset(records(link.center, "t")[-1]["offset"] + 1)


def restarts_with_shared_target(has_group, *mode):
    with forwarding.link() as link:
        edge, center, backup = link.edge, link.center, link.directory / "backup"
        for bus in edge, center:
            create(bus, "t")
        if not has_group:
            center.busctl("acl", "add", "-x", "site", "--deny", "-g", "*", "-o", "all")

        def forward(expected):
            send(center, "t", "XX")
            forwarder = link.forward("--to", *mode, "t", properties=REFRESH)
            forwarder.wait_for_line("t-0 has unknown records")
            link.wait_lag(t=0)
            harness.until(lambda: values(center, "t") == list(expected), expected)
            if has_group:
                wait_bookmark(link)
            else:
                forwarder.wait_for_line("health would not report a restore")
            assert forwarder.stop() == 0
            return forwarder.err()

        send(edge, "t", "a")
        assert "may have" not in forward("XXa")
        send(edge, "t", "b")
        copy_files(edge, backup)
        assert "may have" not in forward("XXaXXb")
        if has_group:
            restore(edge, backup)
            forward("XXaXXbXXb")
            link.forward("--to", *mode, "t")
            link.wait_health(SKIPPED, RESTORED)


def recreate(bus):
    bus.busctl("topic", "delete", "t")
    create(bus, "t")


def send_at_start_time(bus, sent):
    send(bus, "t", [json.dumps({"value": value, "timestamp": START_MS}) for value in sent], "-J")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_with_old_times(direction):
    """{direction}: a new log has older timestamps."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "ab")
        forwarder = forward_all(link, direction, "ab")
        old_ms = records(source, "t")[0]["timestamp"] - 60000
        forwarder.signal(signal.SIGSTOP)
        source.busctl("topic", "delete", "t")
        create(source, "t")
        send(source, "t", [json.dumps({"value": v, "timestamp": old_ms}) for v in "cde"], "-J")
        forwarder.signal(signal.SIGCONT)
        expect(target, "t", "abcde" if direction == "--to" else "abe")
        if direction == "--to":
            expect_only_logged(forwarder)
        else:
            link.wait_health(SKIPPED, "t-0 has 2 skipped")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_with_same_times(direction):
    """{direction}: a new log has the same timestamps."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "traffic")
        send_at_start_time(source, "ab")
        forwarder = forward_all(link, direction, "ab", properties=REFRESH)
        forwarder.signal(signal.SIGSTOP)
        recreate(source)
        send_at_start_time(source, "cde")
        forwarder.signal(signal.SIGCONT)

        def is_reported(_):
            """An audit needs other traffic."""
            if len(values(target, "traffic")) == len(values(source, "traffic")):
                send(source, "traffic", [noise(100000)])
            return LOST in forwarder.err()

        if direction == "--to":
            expect_only_logged(forwarder)
        else:
            forwarder.until(is_reported, "a report")
            link.wait_health(SKIPPED, LOST)
        expect(target, "t", "abcde" if direction == "--to" else "abe")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_with_marker_at_position(direction):
    """{direction}: a new log ends with a marker."""
    with forwarding.link() as link:
        source = link.ends(direction)[0]
        create(source, "t")
        row = json.dumps({"value": "b", "timestamp": START_MS + 3000000})
        send(source, "t", ['{"value": "a"}', row], "-J")
        assert forward_all(link, direction, "ab").stop() == 0
        recreate(source)
        with connection.Client(source.socket) as client:
            producer = txn.start(client, "new", txn.V2)
            producer.send("t", "c")
            assert producer.commit() == 0
        expect_new_log(link.forward(direction, "t"), direction)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_before_first_record(direction):
    """{direction}: an unread log is recreated."""
    with forwarding.link() as link:
        source = link.ends(direction)[0]
        create(source, "t")
        forwarder = link.forward(direction, "t", properties=REFRESH)
        has_commit = direction == "--from"
        harness.until(
            lambda: any(s.has_commit == has_commit for s in forwarding.stored_positions(link.edge)),
            "a position",
        )
        assert forwarder.stop() == 0 and LOST not in forwarder.err()
        send(source, "t", "X")
        recreate(source)
        expect_new_log(link.forward(direction, "t", properties=REFRESH), direction)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_recreated_after_markers(direction):
    """{direction}: a log with markers is recreated.

    Markers that are newer than all records cause false alarms, which must not hide a true one."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        forwarder = link.forward(direction, "t")
        with connection.Client(source.socket) as client:
            producer = txn.start(client, "old", txn.V2)  # its timestamps are an hour old
            for sent in "a", "ab", "abc":
                producer.send("t", sent[-1])
                assert producer.commit() == 0
                expect(target, "t", sent)
        forwarder.signal(signal.SIGSTOP)
        source.busctl("topic", "delete", "t")
        create(source, "t")
        send(source, "t", "defghijk")
        forwarder.signal(signal.SIGCONT)
        expect(target, "t", "abcdefghijk")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_deleted_while_stopped(direction):
    """{direction}: a topic is deleted unseen."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t", "t2")
        create(target, "t", "-c", "max.message.bytes=1000")
        send(source, "t", [noise(4000)])
        forwarder = link.forward(direction, "^t")
        link.wait_health("link_stuck", "t-0 waits at offset 0")
        assert forwarder.stop() == 0
        source.busctl("topic", "delete", "t")
        forwarder = link.forward(direction, "^t")
        link.wait_health(SKIPPED, LOST)
        assert forwarder.stop() == 0
        # The report outlasts a restart, but its day does not start again.
        send(source, "t2", "a")
        forwarder = link.forward(direction, "^t")
        expect(target, "t2", "a")
        link.wait_health(SKIPPED, LOST)
        assert LOST not in forwarder.err()
        link.edge.busctl("health", "--acknowledge", "--class", "loss", "-t", 60)
        link.edge.wait_problem("link_records_skipped", present=False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_deleted_when_caught_up(direction):
    """{direction}: a forwarded topic is deleted."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "a")
        assert forward_all(link, direction, "a").stop() == 0
        source.busctl("topic", "delete", "t")
        forwarder = link.forward(direction, "t", properties=REFRESH)
        expect_only_logged(forwarder)
        create(source, "t")
        send(source, "t", "b")
        expect(target, "t", "ab")
        assert not re.search(f"{LOST}|not exist at the source", forwarder.err()), forwarder.tail()


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_reboot_empties_memory_topic(direction):
    """{direction}: a reboot empties a memory topic."""
    memory_topic(direction, "a")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_replaced_cluster(direction):
    """{direction}: no record loops through a new cluster.

    The first records after the replacement are checked against the new id, or get it."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "a")
        forwarder = forward_all(link, direction, "a")
        forwarder.signal(signal.SIGSTOP)  # or a rejected login would start a new session
        link.center.stop()
        shutil.rmtree(link.center.data)
        link.start_center()
        create(link.center, "t")

        def origin(bus):
            return [{"key": "bus_origin", "value": f"{bus.json('status')[0]['cluster_id']}/t"}]

        rows = {"value": "loop", "headers": origin(target)}, {"value": "b"}
        send(source, "t", map(json.dumps, rows), "-J")
        forwarder.signal(signal.SIGCONT)
        expect(target, "t", "b" if direction == "--to" else "ab")
        assert records(target, "t")[-1]["headers"] == origin(source)
        forwarder.until(lambda _: "remote cluster was replaced" in forwarder.err(), "a report")
        link.wait_health(SKIPPED, "t-0 may have")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_positions_deleted(direction):
    """{direction}: the positions are deleted."""
    deleted_positions(direction, False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_positions_deleted_in_use(direction):
    """{direction}: the positions are deleted in use."""
    deleted_positions(direction, True)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_gateway_restored_from_backup(direction):
    """{direction}: the gateway is restored from a backup."""
    restored_gateway(direction, False)


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_resumed_snapshot(direction):
    """{direction}: a snapshot with memory is resumed.

    A copy of the gateway continues, while the stopped forwarder keeps its old memory."""
    with forwarding.link(relay={"rate": 1e9}) as link:
        later = copy.copy(link)
        later.edge = link.hosts.prepare(link.edge.settings)
        source, target = link.ends(direction)
        for bus in source, target:
            create(bus, "t")
        send(target, "t", "X")

        def pass_record(via, expected):
            send(via.ends(direction)[0], "t", expected[-1])
            expect(via.ends(direction)[1], "t", expected, repeats=True)
            wait_bookmark(via)

        forwarder = link.forward(direction, "t", properties=REFRESH)
        pass_record(link, "Xa")
        assert forwarder.stop() == 0
        shutil.rmtree(later.edge.data, ignore_errors=True)
        copy_files(link.edge, later.edge.data)
        later.edge.start()
        later.directory = later.edge.directory

        forwarder = link.forward(direction, "t", properties=REFRESH)
        pass_record(link, "Xab")
        link.relay.disconnect()
        pass_record(link, "Xabc")
        forwarder.signal(signal.SIGSTOP)
        assert "may have" not in forwarder.err(), forwarder.tail()
        if direction == "--from":  # or the copy would wait for a reset
            last = forwarding.stored_positions(link.edge)[-1]
            forwarding.store_position(later.edge, "t-0", last.value)
        other = later.forward(direction, "t", properties=REFRESH)
        pass_record(later, "Xabcd" if direction == "--to" else "Xad")
        assert other.stop() == 0
        link.relay.disconnect()
        forwarder.signal(signal.SIGCONT)
        send(source, "t", "e")
        # If --from starts a new session first, it even waits.
        forwarder.wait_for_line("position was restored or deleted")


@pytest.mark.parametrize("direction", ["--to", "--from"])
def test_truncated_after_position(direction):
    """{direction}: a log is truncated after the position."""
    with forwarding.link() as link:
        (source, target), backup = link.ends(direction), link.directory / "backup"
        create(source, "t")
        create(target, "t", "-c", "max.message.bytes=1000")
        send(source, "t", [noise(4000)])
        copy_files(source, backup)
        forwarder = link.forward(direction, "t", properties=REFRESH)
        link.wait_health("link_stuck", "t-0 waits at offset 0")
        send(source, "t", "X")
        lag = f'shmbus_link_lag_records{{group="{GROUP}"}} 2'.encode()
        harness.until(lambda: lag in web.get(link.edge, "/metrics").body, "the new end")
        forwarder.signal(signal.SIGSTOP)
        restore(source, backup)
        forwarder.signal(signal.SIGCONT)
        link.wait_health(SKIPPED, LOST)


def test_memory_topic_starts_again():
    """--to: a memory topic starts again at the position."""
    memory_topic("--to", "")


def test_gateway_restored_from_files():
    """--from: the gateway is restored from its files."""
    restored_gateway("--from", True)


def test_truncated_with_same_times():
    """--from: a truncated log has the same timestamps."""
    with forwarding.link() as link:
        center, backup = link.center, link.directory / "backup"
        create(center, "t")
        send_at_start_time(center, "a")
        copy_files(center, backup)
        send_at_start_time(center, "b")
        forwarder = forward_all(link, "--from", "ab")
        forwarder.signal(signal.SIGSTOP)
        restore(center, backup)
        send_at_start_time(center, "Xc")
        forwarder.signal(signal.SIGCONT)
        expect(link.edge, "t", "abc")
        link.wait_health(SKIPPED, LOST)


def test_recreated_with_same_records():
    """--from: only the id of a new topic differs."""
    with forwarding.link() as link:
        create(link.center, "t")
        send_at_start_time(link.center, "ab")
        assert forward_all(link, "--from", "ab").stop() == 0
        recreate(link.center)
        send_at_start_time(link.center, "Xbc")
        forwarder = forward_all(link, "--from", "abc")
        has_ids = b"rd_kafka_DescribeTopics" in forwarding.PROGRAM.read_bytes()
        assert (LOST in forwarder.err()) == has_ids, forwarder.tail()


def test_changed_leader():
    """--from: a change of the leader is no incident."""
    common = {"listeners": "127.0.0.1:0", "offsets.topic.num.partitions": 1}
    with cluster.Cluster(3, settings=common) as hub, harness.Bus(settings=common) as edge:
        edge.start()
        hub.node(1).busctl("topic", "create", "t", "-r", 3)
        hub.wait_isr("t", hub)
        leader = hub.leader("t")
        command = forwarding.PROGRAM, "--from", f"127.0.0.1:{leader.kafka()[0][1]}"
        forwarder = edge.spawn((*command, "--socket", edge.socket, "t"), "forward")
        send(leader, "t", "ab")
        expect(edge, "t", "ab")
        leader.stop()
        send(hub.leader("t", other_than=leader), "t", "cd")
        expect(edge, "t", "abcd")
        assert forwarder.stop() == 0 and "may have" not in forwarder.err(), forwarder.tail()


def test_restore_shared_target():
    """--to: a restore is reported although the target is shared."""
    restarts_with_shared_target(True, ONCE)


def test_shared_target_needs_no_group():
    """--to: a shared target needs no group."""
    restarts_with_shared_target(False)


def test_power_loss_in_outage():
    """--to: a power loss takes a backlog in memory.

    Only the stored backlog shows the loss. The second one follows an acknowledgement."""
    with forwarding.link(start=False) as link:
        link.edge.start()
        create(link.edge, "t", "--memory", "4m")
        forwarder = link.forward("--to", "t")
        for _ in range(2):
            link.wait_lag(t=0)
            stored = values(link.edge, GROUP)
            send(link.edge, "t", "X")
            harness.until(lambda: values(link.edge, GROUP) != stored, "the stored backlog")
            assert forwarder.stop() == 0
            link.edge.kill()
            link.edge.remove_shared_memory()
            link.edge.start()
            forwarder = link.forward("--to", "t")
            link.wait_health("link_records_skipped", LOST)
            link.edge.busctl("health", "--acknowledge", "--class", "loss", "-t", 60)


def test_recreated_target():
    """--to: the target is recreated."""
    with forwarding.link() as link:
        create(link.edge, "t")
        send(link.edge, "t", "a")
        assert forward_all(link, "--to", "a").stop() == 0
        recreate(link.center)
        send(link.edge, "t", "b")
        link.forward("--to", "t")
        link.wait_health(SKIPPED, "t-0 may have lost forwarded records")


def test_shared_target():
    """--to: other records in the target are no repeats.

    While busd runs, the records of another producer or partition are no sign of a restore."""
    with forwarding.link() as link:
        create(link.edge, "t", "-p", 2)
        create(link.center, "t")
        expected = ""
        for partition, value in (0, "a"), (1, "b"), (0, "c"):
            send(link.center, "t", "X")
            send(link.edge, "t", value, "-p", partition)
            expected += "X" + value
            forwarder = link.forward("--to", ONCE, "t")
            expect(link.center, "t", expected)
            assert forwarder.stop() == 0 and "may have" not in forwarder.err(), forwarder.tail()


def test_shared_group():
    """--from: a new link starts at the commit of another.

    Another link's commit is the start, except in a compacted topic or with the option."""
    with forwarding.link() as link:

        def forward(name, *options):
            arguments = "--from", "--prefix", f"{name}.", *options, "t", "state"
            return link.forward(*arguments, name=name, properties={"group.id": "g"})

        create(link.center, "t")
        create(link.center, "state", "-c", "cleanup.policy=compact")
        for topic in "t", "state":
            send(link.center, topic, "a", "--key", "k")
        forward("first")
        link.wait_remote_offset(2)

        forward("new").wait_for_line("t-0: skipping the offsets 0 to 0")
        link.wait_health(SKIPPED, "new: .* may have repeated.* has replaced another gateway")
        complete = forward("complete", "--from-beginning")
        send(link.center, "t", "b")
        for topic, expected in ("first.t", "ab"), ("new.t", "b"), ("complete.t", "ab"):
            expect(link.edge, topic, expected)
        expect(link.edge, "new.state", "a")
        assert "may have" not in complete.err(), complete.tail()


def test_repaired_gateway():
    """--from: a link logs what it fetches again after its replacement, and an ignored option."""
    with forwarding.link() as link:

        def forward(name, *options):
            arguments = "--from", "--prefix", f"{name}.", *options, "t"
            return link.forward(*arguments, name=name, properties={"group.id": "g"})

        create(link.center, "t")
        for offset, name in (1, "old"), (2, "new"):
            send(link.center, "t", "a")
            forwarder = forward(name)
            link.wait_remote_offset(offset)
            assert forwarder.stop() == 0 and "are repeats" not in forwarder.err(), forwarder.tail()

        repaired = forward("old")
        repaired.wait_for_line("t-0: fetching the offsets 1 to 1, although another link")
        assert repaired.stop() == 0

        link.center.busctl("group", "reset", "g", "--to", "end", "--execute")
        forward("late", "--from-beginning").wait_for_line("t-0: ignoring --from-beginning")


@pytest.mark.parametrize("what", ["group", "topic"])
def test_replaced_gateway(what):
    """--from: a replaced gateway cannot read its {what}.

    The new gateway gets its right to the group or to the topic only after its start."""
    resource, problem = {
        "group": (("-g", "g"), "t-0 waits: cannot read from the remote group g"),
        "topic": (("-t", "t"), "t waits: cannot read it"),
    }[what]
    with forwarding.link() as link:
        create(link.center, "t")
        send(link.center, "t", "ab")
        assert forward_all(link, "--from", "ab", properties={"group.id": "g"}).stop() == 0

        link.edge.stop()
        link.edge.remove_shared_memory()
        shutil.rmtree(link.edge.data)
        link.edge.start()
        send(link.center, "t", "c")

        link.center.busctl("acl", "add", "site", "--deny", *resource, "-o", "all")
        link.forward("--from", "t", properties={"group.id": "g"})
        link.wait_health("link_stuck", problem)
        link.center.busctl("acl", "remove", "site", "--deny", *resource)
        expect(link.edge, "t", "c")
        link.wait_remote_offset(3)
        link.edge.wait_problem("link_stuck", present=False)


def leave_in_doubt(link):
    """Forwards one record, and restores the position that a crash during its commit would leave."""
    send(link.edge, "t", "a", "--key", "k")
    forwarder = link.forward("--to", ONCE, "t")
    expect(link.center, "t", "a")
    assert forwarder.stop() == 0
    forwarding.restore_doubt(link.edge, "t-0")


def test_compacted_doubt():
    """--to: a transaction in doubt is reported if it was compacted."""
    with forwarding.link() as link:
        create(link.edge, "t", "-c", "cleanup.policy=compact")
        leave_in_doubt(link)
        send(link.center, "t", "b", "--key", "k")
        link.center.busctl("topic", "compact", "t")
        expect(link.center, "t", "b")
        link.forward("--to", ONCE, "t")
        expect(link.center, "t", "ba")
        link.wait_health(SKIPPED, "t-0 may have repeated")


def test_aborted_doubt():
    """--to: a transaction in doubt is not reported if it was aborted."""
    with forwarding.link() as link, connection.Client(link.center.socket) as client:
        create(link.edge, "t")
        leave_in_doubt(link)
        link.center.busctl("topic", "delete", "t")
        create(link.center, "t")
        producer = txn.start(client, "other", txn.V2)
        producer.send("t", "a")
        assert producer.abort() == 0
        forwarder = link.forward("--to", ONCE, "t")
        expect(link.center, "t", "a")
        assert forwarder.stop() == 0 and "repeated" not in forwarder.err(), forwarder.tail()


def test_unreadable_doubt():
    """--to: a transaction in doubt waits until it can be read."""
    with forwarding.link() as link:
        create(link.edge, "t")
        leave_in_doubt(link)
        send(link.edge, "t", "b")
        link.deny(link.center, "t", "read")
        forwarder = link.forward("--to", ONCE, "t")
        forwarder.wait_for_line("t-0 waits: cannot find the result of its last transaction")
        assert values(link.center, "t") == ["a"]

        link.center.busctl("acl", "remove", "--deny", "-y", "-t", "t")
        expect(link.center, "t", "ab")


def test_position_of_later_epoch():
    """--to: a restored log lacks the epoch of the position.

    The log is restored, but the position is not. Only timestamps show where the logs diverge."""
    with forwarding.link() as link:
        edge, backup = link.edge, link.directory / "backup"
        create(edge, "t")
        send_at_start_time(edge, "a")
        copy_files(edge, backup)
        for _ in range(2):  # each reboot starts a leader epoch, and the restore starts only one
            edge.kill()
            edge.remove_shared_memory()
            edge.start()
        send_at_start_time(edge, "bc")
        assert forward_all(link, "--to", "abc").stop() == 0
        position = forwarding.stored_positions(edge)[-1]

        restore(edge, backup)
        create(edge, GROUP, "-c", "cleanup.policy=compact")
        forwarding.store_position(edge, "t-0", position.value)
        send(edge, "t", [json.dumps({"value": v, "timestamp": START_MS + 1}) for v in "def"], "-J")
        forwarder = link.forward("--to", "t")
        expect(link.center, "t", "abcdef")
        forwarder.wait_for_line("t-0: skipped 1 records from offset 0, .* no newer than")
