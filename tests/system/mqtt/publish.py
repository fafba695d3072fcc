# SPDX-License-Identifier: Apache-2.0
"""Tests the commands that the plug-in publishes."""

import json
import signal
import struct
import time

import harness
import mqtt
import pytest
from forwarding import commit_metadata, edit_commit
from mqtt import PATIENT, Mosquitto, started_bus, values, wait_health

PUBLISH = PATIENT, "plugin_opt_name gw", "plugin_opt_publish c d/"
GROUP = "mosquitto.gw.c"
LINK = "shmbus-mosquitto.gw"
READY = f"publishing topic c as group {GROUP}"

pytestmark = mqtt.NEEDS


def send(bus, *payloads, topic="c", **fields):
    rows = [json.dumps({"key": "k", "value": value, **fields}) + "\n" for value in payloads]
    bus.busctl("produce", "-J", topic, stdin="".join(rows))


def wait_committed(bus, *offsets):
    def committed():
        rows = bus.json("group", "describe", GROUP)[0]["partitions"]
        return tuple(row["committed"] for row in rows)

    harness.until(lambda: committed() == offsets, f"the offsets {offsets}", detail=committed)


def restart_and_subscribe(broker):
    """The subscriber is there before the first command."""
    broker.lines.append("plugin_opt_timeout_ms 500")
    with broker.bus.paused():
        return broker.start().subscribe("d/#")


def test_positions():
    """A new group skips old commands, and a known one continues."""
    with started_bus() as bus:
        mqtt.create(bus, "c", "-p", 3)
        send(bus, "old", partition=0)
        send(bus, "old, by a later clock", partition=1, timestamp=int(time.time() + 1800) * 1000)
        broker = Mosquitto(bus, *PUBLISH)
        device = restart_and_subscribe(broker)
        broker.wait_log(f"group {GROUP} has no offsets: skipping 2 offsets")
        wait_committed(bus, 1, 1, 0)
        send(bus, "new", partition=0)
        assert device.receive() == ("d/k", "new")
        wait_committed(bus, 2, 1, 0)

        broker.process.kill()
        bus.busctl("topic", "alter", "c", "-p", 4)
        send(bus, "deleted", "deleted", "waiting", partition=2)
        bus.busctl("topic", "delete-records", "c:2", "--before", "offset", 2, "--yes")
        send(bus, "added", partition=3)
        device = restart_and_subscribe(broker)
        assert {device.receive()[1], device.receive()[1]} == {"waiting", "added"}
        wait_health(bus, link_records_skipped="c-2: offsets 0 to 1 were deleted")
        wait_committed(bus, 2, 1, 3, 1)

        bus.kill()
        bus.start()
        send(bus, "last", partition=0)
        assert device.receive() == ("d/k", "last")
        wait_committed(bus, 3, 1, 3, 1)
        broker.stop()


def test_lost_group():
    """The loss of its group repeats no command of a running Mosquitto."""
    with started_bus("c") as bus, Mosquitto(bus, *PUBLISH) as broker:
        broker.wait_log(READY)
        device = broker.subscribe("d/#")
        send(bus, "done", timestamp=int(time.time() * 1000) - 2)
        assert device.receive() == ("d/k", "done")
        wait_committed(bus, 1)
        broker.process.signal(signal.SIGSTOP)
        harness.until(
            lambda: bus.busctl("group", "delete", "-y", GROUP, check=False).returncode == 0,
            "the end of the session",
        )
        broker.process.signal(signal.SIGCONT)
        broker.wait_log(f"group {GROUP} has no offsets: .* the last publication")
        send(bus, "new")
        assert device.receive() == ("d/k", "new")


def now_ms():
    return int(time.time() * 1000)


def test_added_partition():
    """A running Mosquitto reads an added partition from its beginning.

    The new partition's first command is no newer than one that was already published."""
    with started_bus("c") as bus, Mosquitto(bus, *PUBLISH) as broker:
        broker.wait_log(READY)
        device, sent_ms = broker.subscribe("d/#"), now_ms()
        send(bus, "done", timestamp=sent_ms)
        assert device.receive() == ("d/k", "done")
        wait_committed(bus, 1)

        broker.process.signal(signal.SIGSTOP)
        bus.busctl("topic", "alter", "c", "-p", 2)
        send(bus, "first", partition=1, timestamp=sent_ms)
        send(bus, "second", partition=1)
        broker.process.signal(signal.SIGCONT)
        for value in "first", "second":
            assert device.receive() == ("d/k", value)


def test_retried_job():
    """A job that was retried for a queue is committed, but not published."""
    with started_bus("c") as bus, Mosquitto(bus, *PUBLISH) as broker:
        broker.wait_log(READY)
        device = broker.subscribe("d/#")
        bus.busctl("produce", "-k", "k", "-H", "bus_retry=c queue", "c", stdin="again\n")
        wait_committed(bus, 1)
        send(bus, "next")
        assert device.receive() == ("d/k", "next")


def test_late_arrivals():
    """Old commands that arrive later are skipped, but not those of an outage.

    A forwarder delivers commands with their original timestamps, at any time."""
    with started_bus("c") as bus:
        before_ms = now_ms() - 1
        with Mosquitto(bus, *PUBLISH) as broker:
            broker.wait_log(READY)
            device = broker.subscribe("d/#")
            for value in "first", "second":
                send(bus, "old", timestamp=before_ms)
                send(bus, value)
                assert device.receive() == ("d/k", value)
            wait_health(bus, link_records_skipped="c-0: .* before the plug-in's first start")
            wait_committed(bus, 4)
        broker.wait_log(r"c-0: skipped the record at offset 2: .*\(2 so far")

        for has_expired, end in (False, 7), (True, 10):
            if has_expired:
                bus.busctl("group", "delete", "-y", GROUP)
            send(bus, "waiting here")
            outage_ms = now_ms()
            device = restart_and_subscribe(broker)
            send(bus, "old", timestamp=before_ms)
            send(bus, "waiting there", timestamp=outage_ms)
            assert [device.receive()[1] for _ in range(2)] == ["waiting here", "waiting there"]
            wait_committed(bus, end)
            broker.stop()


def test_expiry_after_wrong_clock():
    """An expired group loses no command after a future timestamp."""
    with started_bus() as bus:
        mqtt.create(bus, "c", "-p", 2)
        with Mosquitto(bus, *PUBLISH) as broker:
            broker.wait_log(READY)
            device = broker.subscribe("d/#")
            for value, days in ("done", 0), ("done, by a fast clock", 365):
                send(bus, value, partition=1, timestamp=now_ms() + days * 86400000)
                assert device.receive() == ("d/k", value)
            wait_committed(bus, 0, 2)

        bus.busctl("group", "delete", "-y", GROUP)
        for partition in 0, 1:
            send(bus, "waiting", partition=partition)

        device = restart_and_subscribe(broker)
        assert [device.receive()[1] for _ in range(2)] == ["waiting", "waiting"]
        wait_committed(bus, 1, 3)
        broker.stop()


def test_formats():
    """What the plug-in stores may have more fields, but no newer format."""
    with started_bus("c") as bus:
        with Mosquitto(bus, *PUBLISH) as broker:
            broker.wait_log(READY)
            broker.wait_log("reporting the status")
        send(bus, "waiting")

        cutoff = edit_commit(bus, LINK, "c", "version=0", "version=1")
        with broker:
            wait_health(bus, link_stuck="cannot publish topic c: .*format version 1")
        assert commit_metadata(bus, LINK, "c") == cutoff

        # Without its stored cutoff, the plug-in would take the waiting command for an old one.
        edit_commit(bus, LINK, "c", "version=1", "version=0 more=x")
        status = edit_commit(bus, LINK, LINK, "version=0", "version=1")
        assert restart_and_subscribe(broker).receive() == ("d/k", "waiting")

        broker.wait_log("cannot report the status .*format version 1")
        wait_health(bus, link_stuck="its status has a newer format")
        broker.stop()
        assert commit_metadata(bus, LINK, LINK) == status


@pytest.mark.unsanitized
def test_clocks():
    """Wrong clocks drop no new command, and the maximum age applies.

    Mosquitto first starts with a clock that is a week slow."""
    with started_bus("c") as bus:
        path, hour_s = bus.directory / "clocks", 3600
        path.touch()
        path.chmod(0o644)
        shims = f"{harness.SHIM} {harness.SHIM.with_name('waitshim.so')}"
        broker = Mosquitto(bus, *PUBLISH, f"plugin_opt_max_age_ms {2 * hour_s * 1000}")

        def set_clock(hours):
            with open(path, "r+b") as file:
                file.write(struct.pack("=3q", hours * hour_s, 0, 0))

        def start(hours):
            set_clock(hours)
            broker.start(LD_PRELOAD=shims, SHMBUS_WALL=str(path)).wait_log(READY)
            return broker.subscribe("d/#")

        before_ms = now_ms() - 60000
        start(-168)
        send(bus, "old", timestamp=before_ms)
        wait_health(bus, link_records_skipped="in the future.*check the clocks")
        set_clock(0)
        send(bus, "old", timestamp=before_ms)
        broker.wait_log("c-0: .* offset 1: it is from before")
        wait_committed(bus, 2)
        broker.stop()

        # The corrected cutoff was stored, and a slow clock after a later boot drops nothing.
        device = start(-168)
        send(bus, "old", timestamp=before_ms)
        send(bus, "new")
        assert device.receive() == ("d/k", "new")

        set_clock(3)
        send(bus, "expired")
        send(bus, "in time", timestamp=now_ms() + 2 * hour_s * 1000)
        assert device.receive() == ("d/k", "in time")
        broker.wait_log("c-0: .* offset 4: it is older than plugin_opt_max_age_ms")
        broker.stop()


def test_backlog():
    """A connected device gets a whole backlog."""
    commands = [str(i) for i in range(1500)]
    with started_bus("c") as bus, Mosquitto(bus, *PUBLISH, "set_tcp_nodelay true") as broker:
        broker.wait_log(READY)
        device = broker.subscribe("d/#")
        send(bus, *commands)
        assert [device.receive()[1] for _ in commands] == commands


def test_keys_and_acls():
    """Invalid keys are skipped, ACLs apply, and nothing loops."""
    invalid = None, "", "a/+", "#", "valve\0x", "x" * 70000, {"base64": "/w=="}
    with started_bus("c", "t") as bus:
        (bus.directory / "acl").write_text("topic #\nuser pump\ntopic read d/pump\n")
        (bus.directory / "acl").chmod(0o644)
        more = "plugin_opt_publish c e/", "plugin_opt_store # t", f"acl_file {bus.directory}/acl"
        with Mosquitto(bus, *PUBLISH, *more) as broker:
            broker.wait_log(READY)
            everything, pump = broker.subscribe("#"), broker.subscribe("#", user="pump")
            for key in *invalid, "valve":
                send(bus, "on", key=key)
            send(bus, None, key="pump")
            for expected in ("d/valve", "on"), ("e/valve", "on"), ("d/pump", ""), ("e/pump", ""):
                assert everything.receive() == expected
            assert pump.receive() == ("d/pump", "")
            wait_health(bus, link_records_skipped="c-0: skipped the record at offset")
            assert values(bus, "t") == []
        broker.wait_log(rf"c-0: skipped the record at offset 6: .*\({2 * len(invalid)} so far")


@pytest.mark.root
def test_stuck():
    """Stuck commands are reported, and resume."""
    with started_bus("other") as bus:
        bus.busctl("acl", "add", "-x", "root", "-g", GROUP, "-o", "read")
        with Mosquitto(bus, *PUBLISH, "plugin_opt_publish other d/") as broker:
            device = broker.subscribe("d/#")
            wait_health(bus, link_stuck="cannot publish topic c")
            mqtt.create(bus, "c")
            send(bus, "waiting")
            broker.wait_log(f"cannot publish topic c: .*{GROUP}")
            send(bus, "other", topic="other")
            assert device.receive() == ("d/k", "other")
            bus.busctl("acl", "add", "-x", mqtt.USER, "-g", GROUP, "-o", "read")
            assert device.receive() == ("d/k", "waiting")
            wait_health(bus)
            wait_committed(bus, 1)
            bus.busctl("topic", "delete", "c", "--yes")
            mqtt.create(bus, "c")
            send(bus, "recreated")
            assert device.receive() == ("d/k", "recreated")


def test_per_listener():
    """per_listener_settings loses no command."""
    lines = *PUBLISH, "plugin_opt_store s t"
    with started_bus("c", "t") as bus:
        with Mosquitto(bus, *lines, first=["per_listener_settings true"], leaks=True) as broker:
            device = broker.subscribe("d/#")
            assert broker.publish("s", "v") == 0 and values(bus, "t") == ["v"]
            send(bus, "on")
            if "version 2.0.11 " in broker.process.err():  # it never ticks
                wait_health(bus, link_stuck="per_listener_settings")
                assert broker.publish("s", "v") == 0
                broker.wait_log("cannot publish: .*per_listener_settings")
                broker.stop()
                broker.lines.pop(0)
                device = restart_and_subscribe(broker)
            assert device.receive() == ("d/k", "on")
