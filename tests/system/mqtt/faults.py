# SPDX-License-Identifier: Apache-2.0
"""Every message that Mosquitto has acknowledged is in the log, whatever fails."""

import collections
import concurrent.futures
import itertools
import os
import re
import struct
import subprocess

import harness
import mqtt
import pytest
import small_disk
from mqtt import Mosquitto, started_bus, values, wait_health

ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 1))
# If each of these retries waited for the timeout, they would exceed the deadline of the test.
RETRIES, TIMEOUT = 100, "plugin_opt_timeout_ms 1000"

pytestmark = mqtt.NEEDS


class Sensor:
    """A mosquitto_pub that sends numbers, and repeats them until they are acknowledged."""

    def __init__(self, broker, topic, version):
        command = ["stdbuf", "-oL", "mosquitto_pub", *broker.options, "-V", version, "-t", topic]
        command += ["-q", 1, "-d", "-l"]
        self.process = broker.bus.spawn(command, "sensor", stdin=subprocess.PIPE)
        self.topic, self.sent = topic, []

    def send(self, count):
        numbers = [str(len(self.sent) + i) for i in range(count)]
        self.sent += numbers
        os.write(self.process.popen.stdin.fileno(), "".join(f"{n}\n" for n in numbers).encode())

    def wait_acknowledged(self, count):
        pattern = re.compile(r"received PUBACK \(Mid: (\d+), RC:(?:0|16)\)")
        self.process.until(lambda p: len(set(pattern.findall(p.out()))) >= count, "PUBACK")


@pytest.mark.parametrize("path", ["in place", "through busd"])
def test_kills(path):
    """Kills of Mosquitto and busd, {path}."""
    direct = path == "in place"
    rules = "plugin_opt_store 311 311", "plugin_opt_store 5 5"
    with started_bus("311", "5", direct=direct) as bus, Mosquitto(bus, *rules) as broker:
        broker.wait_log("storing in topic 5 " + ("in place" if direct else "through busd"))
        sensors = [Sensor(broker, version, version) for version in ("311", "5")]
        for sensor in sensors:  # a kill needs no flush, and thousands of them could take minutes
            bus.busctl("topic", "alter", sensor.topic, "-c", "flush.on.ack=false")
        for victim in ("mosquitto", "busd") * min(ROUNDS, 25):  # message ids have 16 bits
            for sensor in sensors:
                sensor.send(1000)
            for sensor in sensors:
                sensor.wait_acknowledged(len(sensor.sent) - 999)
            (bus.busd if victim == "busd" else broker.process).kill()
            for sensor in sensors:
                sensor.send(100)
            if victim == "busd" and not direct:
                broker.wait_log("did not acknowledge a message on 5")
            (bus if victim == "busd" else broker).start()
        for sensor in sensors:
            sensor.wait_acknowledged(len(sensor.sent))
            assert set(values(bus, sensor.topic)) == set(sensor.sent)


def send_until_rejected(broker, payloads):
    """Sends to "t" until a payload is rejected RETRIES times, while another client's messages pass.
    Returns the payloads, of which all but the last were acknowledged."""
    sent, rejections, other = [next(payloads)], collections.Counter(), mqtt.Client(broker)

    def send():
        while broker.publish("t", sent[-1]) == 0:
            sent.append(next(payloads))
        assert other.publish("unstored", "v") == 0
        rejections[len(sent)] += 1
        return rejections[len(sent)] == RETRIES

    harness.until(send, f"{RETRIES} rejections")
    return sent


@pytest.mark.parametrize("path", ["in place", "through busd"])
@small_disk.needs("tmpfs")
def test_full_disk(path):
    """A full disk, {path}."""
    direct = path == "in place"
    with small_disk.bus_on_disk("tmpfs", 64 << 20, harness.SMALL_SEGMENTS) as (bus, disk):
        mqtt.prepare(bus, "t", direct=direct)
        mqtt.create(bus, "memory", "--memory", "4m", direct=direct)
        rules = TIMEOUT, "plugin_opt_store t t", "plugin_opt_store memory memory"
        with Mosquitto(bus, *rules) as broker:
            broker.wait_log("reporting the status")
            broker.deliver("t", "first")
            disk.fill()
            sent = send_until_rejected(broker, (f"{i:50000}" for i in itertools.count()))
            broker.deliver("memory", "v")
            wait_health(bus, link_stuck="cannot store in topic t")
            disk.empty()
            broker.deliver("t", sent[-1])
            assert list(dict.fromkeys(values(bus, "t"))) == ["first", *sent]
            wait_health(bus)


def test_hung_busd():
    """A hung busd delays the other clients once."""
    rules = TIMEOUT, "plugin_opt_store t t", "plugin_opt_store mapped mapped"
    with started_bus("t", direct=False) as bus:
        mqtt.create(bus, "mapped")
        with Mosquitto(bus, *rules) as broker:
            for topic in "t", "mapped":
                broker.deliver(topic, "before")
            with bus.paused():
                send_until_rejected(broker, iter(["during"]))
                broker.deliver("mapped", "during")
            broker.deliver("t", "after")
            assert values(bus, "t").count("during") <= 2 and "after" in values(bus, "t")
            assert "during" in values(bus, "mapped")
            wait_health(bus)


def test_start_and_stop():
    """Mosquitto starts and stops without busd."""
    with started_bus("t", "c") as bus:
        broker = Mosquitto(bus, TIMEOUT, "plugin_opt_store t t", "plugin_opt_publish c d/")
        with bus.paused(), broker:
            assert broker.publish("t", "hung") is None
        broker.wait_log("stopping without a response from busd")
        bus.stop()
        with broker:
            broker.wait_log("cannot store in topic t: ")
            assert broker.publish("t", "lost", 0) == 0
            bus.start()
            broker.deliver("t", "stored")
            assert set(values(bus, "t")) == {"stored"}
            wait_health(bus, link_records_skipped="lost a QoS 0 message")


def start_with_held_flush(bus, *lines):
    """Starts a Mosquitto whose flushes block while the file `armed` exists, and whose clocks
    follow the file `clocks`."""
    for name, content in ("clocks", bytes(24)), ("faults", b""):
        (bus.directory / name).write_bytes(content)
        (bus.directory / name).chmod(0o666)
    broker = Mosquitto(bus, mqtt.PATIENT, "plugin_opt_store t t", *lines)
    return broker.start(
        LD_PRELOAD=f"{harness.SHIM} {harness.SHIM.with_name('waitshim.so')}",
        SHMBUS_FAULT="before:fdatasync@.log:1+:hold",
        SHMBUS_FAULT_WHEN=str(bus.directory / "armed"),
        SHMBUS_FAULT_LOG=str(bus.directory / "faults"),
        SHMBUS_WALL=str(bus.directory / "clocks"),
    )


def publish_during_flush(broker, qos, uptime_s):
    """Publishes a message whose flush lasts until the clock is `uptime_s` ahead."""
    directory = broker.bus.directory
    flushes = (directory / "faults").read_text()
    (directory / "armed").touch()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(broker.publish, "t", f"q{qos}", qos)
        try:
            harness.until(
                lambda: result.done() or (directory / "faults").read_text() != flushes, "a flush"
            )
            assert not result.done(), "the acknowledgement has not waited for the flush"
            with open(directory / "clocks", "r+b") as file:
                file.write(struct.pack("=3q", 0, uptime_s, 0))
        finally:
            (directory / "armed").unlink()
        assert result.result() == 0


@pytest.mark.unsanitized
def test_waits_for_the_disk():
    """QoS 1 and 2 wait for the disk, and QoS 0 does not. Much waiting is logged once."""
    with harness.Bus(settings={"flush.interval.ms": 3600000}) as bus:
        bus.start()
        mqtt.prepare(bus, "t")
        broker = start_with_held_flush(bus)
        (bus.directory / "armed").touch()
        assert broker.publish("t", "q0", 0) == 0

        # The first two waits are in different minutes.
        publish_during_flush(broker, 1, uptime_s=20)
        with open(bus.directory / "clocks", "r+b") as file:
            file.write(struct.pack("=3q", 0, 100, 0))
        publish_during_flush(broker, 1, uptime_s=116)
        assert broker.publish("unstored", "v") == 0  # the log is written between two messages
        assert "plugin_opt_acks" not in broker.process.err()

        publish_during_flush(broker, 1, uptime_s=132)
        broker.wait_log("Mosquitto has spent most of a minute waiting.*plugin_opt_acks 1")
        publish_during_flush(broker, 2, uptime_s=148)
        broker.stop()
        assert broker.process.err().count("plugin_opt_acks") == 1
        assert values(bus, "t") == ["q0", "q1", "q1", "q1", "q2"]


@pytest.mark.unsanitized
def test_acks_1():
    """With `plugin_opt_acks 1`, no message waits for the disk."""
    with started_bus("t") as bus:
        broker = start_with_held_flush(bus, "plugin_opt_acks 1")
        (bus.directory / "armed").touch()
        assert broker.publish("t", "v") == 0
        (bus.directory / "armed").unlink()
        broker.stop()


def test_slow_disk():
    """A message is acknowledged although every flush outlasts the default timeout."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        armed = bus.directory / "armed"
        bus.start(env=bus.environment(fault="before:fdatasync@.log:1+:delay:700", when=armed))
        mqtt.prepare(bus, "t", direct=False)
        with Mosquitto(bus, "plugin_opt_store t t") as broker:
            broker.deliver("t", "fast")
            armed.touch()
            broker.deliver("t", "slow")
            armed.unlink()
            assert list(dict.fromkeys(values(bus, "t"))) == ["fast", "slow"]
