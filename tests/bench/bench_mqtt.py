# SPDX-License-Identifier: Apache-2.0
"""Measures Mosquitto's rate of QoS 1 messages to one subscriber: without the plug-in, with appends
in place, and with appends through busd. Prints medians. Needs root; see README.md.

The clients move prepared bytes, so that Mosquitto is the limit.
"""

import statistics
import sys
import time

import harness

sys.path.insert(0, str(harness.SOURCE / "tests/system/mqtt"))
import mqtt

RUNS = 5
SECONDS = float(sys.argv[1]) if len(sys.argv) > 1 else 2.0
TOPIC, PAYLOAD = mqtt.string("sensors/boiler"), b"x" * 100
PUBACK_BYTES = 4


def measure(broker, window):
    """Returns the messages per second, with `window` of them in flight."""
    sensor, subscriber = mqtt.Client(broker), mqtt.Client(broker)
    subscriber.send(mqtt.SUBSCRIBE, b"\0\1" + TOPIC + b"\0")
    subscriber.read()
    bodies = (TOPIC + bytes([0, i + 1]) + PAYLOAD for i in range(window))
    burst = b"".join(bytes([mqtt.PUBLISH | 2]) + mqtt.sized(body) for body in bodies)
    delivered_bytes = window * (1 + len(mqtt.sized(TOPIC + PAYLOAD)))
    count, started = 0, time.monotonic()
    while (elapsed := time.monotonic() - started) < SECONDS:
        sensor.socket.sendall(burst)
        assert len(sensor.input.read(window * PUBACK_BYTES)) == window * PUBACK_BYTES
        subscriber.input.read(delivered_bytes)
        count += window
    return count / elapsed


def run_once(bus, topic, window):
    store = f"plugin_opt_store sensors/# {topic}"
    broker = mqtt.Mosquitto(bus, store, mqtt.PATIENT, "set_tcp_nodelay true")
    if not topic:
        broker.lines = [line for line in broker.lines if not line.startswith("plugin")]
    with broker:
        return measure(broker, window)


def main():
    paths = {"no plug-in": None, "in place": "direct", "through busd": "socket"}
    with harness.Bus() as bus:
        bus.start()
        mqtt.prepare(bus, "direct")
        mqtt.create(bus, "socket", direct=False)
        for window in 1, 20:
            runs = [[run_once(bus, topic, window) for topic in paths.values()] for _ in range(RUNS)]
            rates = [statistics.median(column) for column in zip(*runs)]
            for path, rate in zip(paths, rates):
                print(f"{window:2} in flight, {path:12} {rate:8.0f}/s  {rate / rates[0]:.2f}")


main()
