# SPDX-License-Identifier: Apache-2.0
"""Tests the plug-in's options, the records that it stores, and its status."""

import harness
import mqtt
from mqtt import PATIENT, Mosquitto, started_bus, string, values, wait_health

STORE = "plugin_opt_store s/# t"
NOT_AUTHORIZED = 0x87

pytestmark = mqtt.NEEDS


def test_records():
    """Each matching topic gets one record."""
    rules = STORE, "plugin_opt_store s/+ t", "plugin_opt_store +/b u", "plugin_opt_acks all"
    with started_bus("t", "u") as bus, Mosquitto(bus, PATIENT, *rules) as broker:
        broker.wait_log("storing in topic t in place")
        for qos in 0, 1, 2:
            assert broker.publish("s/a", f"q{qos}", qos) == 0
        assert broker.publish("other", "x") == 0
        assert broker.publish("s/b", "") == 0
        assert broker.publish("s/b", "", retain=True) == 0
        found = [
            (row["key"], row["value"], *(header["value"] for header in row["headers"][1:]))
            for row in bus.json("consume", "-e", "t")
        ]
        expected = [("s/a", f"q{qos}", str(qos), "0") for qos in range(3)]
        assert found == [*expected, ("s/b", "", "1", "0"), ("s/b", None, "1", "1")], found
        assert values(bus, "u") == ["", None]


def test_headers():
    """A client cannot forge a header or bypass an ACL."""
    own = [("mqtt.user", "root"), ("bus_origin", "x"), ("", "")]
    own += [("again", str(i)) for i in range(20)]
    standard = (3, "content_type", ""), (8, "response_topic", "r"), (9, "correlation_data", "7\0")
    properties = b"\1\1" + b"".join(bytes([id_]) + string(value) for id_, _, value in standard)
    properties += b"".join(b"\x26" + string(name) + string(value) for name, value in own)
    with started_bus("t") as bus:
        (bus.directory / "acl").write_text("user anna\ntopic write s/a\n")
        (bus.directory / "acl").chmod(0o644)
        with Mosquitto(bus, PATIENT, STORE, f"acl_file {bus.directory}/acl") as broker:
            assert broker.publish("s/a", "anonymous", version=5) == NOT_AUTHORIZED
            client = mqtt.Client(broker, version=5, user="anna", client_id="probe")
            client.properties = mqtt.sized(properties)
            assert client.publish("s/a", "v") == 0
        (row,) = bus.json("consume", "-e", "t")
    expected = [("client_id", "probe"), ("user", "anna"), ("qos", "1"), ("retain", "0")]
    expected += [("payload_format", "1"), *(one[1:] for one in standard)]
    expected += [(f"property.{name}", value) for name, value in own]
    assert row["headers"] == [{"key": f"mqtt.{n}", "value": v} for n, v in expected], row


def too_large(direct):
    with started_bus() as bus:
        mqtt.create(bus, "t", "-c", "max.message.bytes=2000", direct=direct)
        with Mosquitto(bus, PATIENT, STORE) as broker:
            client = mqtt.Client(broker, version=5)
            for qos in 1, 2:
                assert client.publish("s/big", "x" * 1900, qos) == NOT_AUTHORIZED
            for qos in (0, 1) * 50:
                assert broker.publish("s/big", "x" * 3000, qos) == 0
            assert client.publish("s/a", "small") == 0
            assert values(bus, "t") == ["small"]
        broker.wait_log(r"rejected a message on s/big for topic t: .*2000.*\(2 so far")
        broker.wait_log(r"dropped a message on s/big for topic t: .*2000.*\(100 so far")
        assert broker.process.err().count("dropped") < 20
        wait_health(bus, link_stopped="shmbus-mosquitto")
        with broker:
            broker.wait_log("reporting the status")
            wait_health(bus, link_records_skipped="dropped a message on s/big")


def test_too_large_in_place():
    """A message is too large to be stored in place."""
    too_large(True)


def test_too_large_through_busd():
    """A message is too large to be stored through busd."""
    too_large(False)


def test_missing_topic():
    """A missing topic affects only its messages."""
    rules = "plugin_opt_store # t", "plugin_opt_store late/# late"
    with started_bus("t") as bus, Mosquitto(bus, PATIENT, *rules) as broker:
        subscriber = broker.subscribe("late/#")
        for version, qos in (4, 1), (4, 2), (5, 1), (5, 2):
            assert broker.publish("late/a", "repeated", qos, version=version) is None
        assert broker.publish("s/a", "other") == 0
        wait_health(bus, link_stuck="cannot store in topic late")
        assert broker.publish("late/a", "lost", 0) == 0
        assert subscriber.receive(0) == ("late/a", "lost")
        assert values(bus, "t") == ["other", "lost"]
        mqtt.create(bus, "late")
        broker.deliver("late/a", "first")
        bus.busctl("topic", "delete", "late", "--yes")
        assert broker.publish("late/a", "second") is None
        mqtt.create(bus, "late")
        broker.deliver("late/a", "second")
        assert values(bus, "late") == ["second"]
        wait_health(bus, link_records_skipped="lost a QoS 0 message on late/a")


def test_missing_rights():
    """Health names a missing right."""
    with harness.Bus() as bus:
        bus.start()
        mqtt.create(bus, "t", "-c", "access.write=self", direct=False)
        with Mosquitto(bus, PATIENT, STORE) as broker:
            broker.wait_log("cannot report the status to busd: .* acl add")
            wait_health(bus, link_stuck="has no topic")
            mqtt.prepare(bus)
            assert broker.publish("s/a", "v") is None
            wait_health(bus, link_stuck="cannot store in topic t")
            bus.busctl("topic", "alter", "t", "-c", "access.write=*")
            broker.deliver("s/a", "v")
            wait_health(bus)


def test_same_name():
    """Health reports two instances with one name."""
    with started_bus("t") as bus, Mosquitto(bus, PATIENT, STORE):
        with Mosquitto(bus, PATIENT, STORE):
            wait_health(bus, link_stuck="its own plugin_opt_name")
        with Mosquitto(bus, PATIENT, STORE, "plugin_opt_name second") as second:
            second.wait_log("reporting the status as link shmbus-mosquitto.second")
            wait_health(bus)


def test_invalid_options():
    """An invalid option fails the start."""
    with harness.Bus() as bus:
        for line, message in (
            ("stor s/# t", "unknown option"),
            ("store s/#", "expected an MQTT filter and a topic"),
            ("store s/# t u", "expected an MQTT filter and a topic"),
            ("store t s/#", "invalid name"),
            ("store s/#/a t", "invalid filter"),
            ("store $SYS/# t", "no such messages"),
            ("publish t d/#", "invalid prefix"),
            ("acks 0", "expected 1 or all"),
            ("timeout_ms 1s", "expected 1 to"),
            ("name " + "n" * 33, "invalid name"),
            ("socket " + "s" * 108, "at most 107 bytes"),
            ("acks all", "expected plugin_opt_store or"),
        ):
            process = Mosquitto(bus, f"plugin_opt_{line}", leaks=True).launch()
            assert process.wait() > 0 and message in process.err(), (line, process.tail())


def test_properties_use_up_no_memory():
    """Storing properties does not change the memory that Mosquitto counts against its limit.

    Some versions miscount properties by themselves, so a second Mosquitto that stores none of the
    messages is the reference. Versions 2.0 and 2.1 need different calls to free a property."""
    count, size = 50, 20000
    properties = mqtt.sized(b"\3" + string("x" * size))

    def counted_bytes(broker):
        client = mqtt.Client(broker, version=5)
        client.properties = properties
        for _ in range(count):
            assert client.publish("s/a", "v") == 0

        # The first value is retained, and older. A change of the count is published, and the
        # memory for this subscription is such a change.
        watcher = broker.subscribe("$SYS/broker/heap/current")
        while (packet := watcher.read())[0] & 1:
            pass
        return int(packet[1].rpartition(b"current")[2][2:])

    options = PATIENT, "sys_interval 1", "plugin_opt_acks 1"
    with started_bus("t") as bus:
        with Mosquitto(bus, *options, STORE) as storing:
            with Mosquitto(bus, *options, "plugin_opt_store other t", "plugin_opt_name b") as idle:
                assert abs(counted_bytes(storing) - counted_bytes(idle)) < count * size / 2
        assert len(values(bus, "t")) == count
