# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward with its default timeouts, on slow links. These cases take minutes; rules.py and
faults.py have their short forms."""

import json

import forwarding
import harness
import pytest
from forwarding import create, expect, noise, send, values

SATELLITE = {"rate": 12500, "round_trip_s": 0.6}

pytestmark = [*forwarding.NEEDS, pytest.mark.slow]


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_history(way):
    """{way}: the history over a satellite link with cuts."""
    direction, *mode = way.split()
    with forwarding.link(relay=SATELLITE, unprivileged=True) as link:
        source, target = link.ends(direction)
        for bus in source, target:
            create(bus, "t", "denied", "-p", 3)
        link.deny(target, "denied", "write")
        send(source, "denied", "abc")
        settings = "direct=never", "worker.pause_us=50000", "worker.partition=-1"
        producer = source.worker("produce", "t", 0, 0, *settings)
        forwarder = link.forward(direction, *mode, "t", "denied")

        def end(bus):
            return sum(partition["end_offset"] for partition in bus.partitions("t"))

        for records in 1, 200, 1400:  # the last cut outlasts the session
            goal = end(target) + 50
            forwarder.until(lambda _, goal=goal: end(target) >= goal, "more records", 300)
            link.relay.passes_responses = False
            producer.wait_for_lines("ack", records, 300)
            link.relay.passes_responses = True
            link.relay.disconnect()
        forwarding.check_history([producer], target, direction == "--to" and not mode, 300)
        link.wait_health("link_stuck", "denied waits")


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_large_record(way):
    """{way}: a large record crosses a slow link once.

    The record takes longer than the default timeouts of librdkafka."""
    direction, *mode = way.split()
    with forwarding.link(relay={"rate": 7000}) as link:
        source, target = link.ends(direction)
        create(source, "photos")
        sent = [noise(800000), "after"]
        send(source, "photos", sent, "-X", "compression.type=zstd")
        forwarder = link.forward(direction, *mode, "photos")
        forwarder.until(lambda _: link.relay.bytes > 600000, "the transfer", 300)
        expect(target, "photos", sent)
        assert link.relay.bytes < 800000, link.relay.bytes


@pytest.mark.parametrize("way", forwarding.WAYS)
def test_many_partitions(way):
    """{way}: partitions start together.

    One round trip for each partition would take two minutes."""
    direction, *mode = way.split()
    with forwarding.link(relay={"round_trip_s": 0.6}) as link:
        source, target = link.ends(direction)
        for bus in source, target:
            create(bus, "t", "-p", 200, "-c", "max.message.bytes=20000")
        send(source, "t", (json.dumps({"value": "a", "partition": n}) for n in range(200)), "-J")
        link.forward(direction, *mode, "t")
        harness.until(lambda: len(values(target, "t")) == 200, "all records", 110)
