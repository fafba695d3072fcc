# SPDX-License-Identifier: Apache-2.0
"""What shmbus-forward does to save traffic."""

import re

import forwarding
import tap
from forwarding import create, expect, noise, send

LONGEST = {"linger.ms": 900000}


def batches():
    with forwarding.link() as link:
        create(link.edge, "t")
        create(link.center, "t", "-c", "message.timestamp.type=LogAppendTime")
        link.forward("--to", "t", properties={"linger.ms": 2000})
        for sent in "a", "ab", "abc", "abcd":
            send(link.edge, "t", sent[-1])
            expect(link.center, "t", sent)

        # Each record has left in a later interval than its predecessor, so one whole interval
        # lies between the creation of the second record and the arrival of the fourth.
        created_ms = forwarding.records(link.edge, "t")[1]["timestamp"]
        assert forwarding.records(link.center, "t")[3]["timestamp"] - created_ms >= 2000


def no_delay(direction, later):
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        sent = [noise(1000) for _ in range(100)]
        send(source, "t", sent)
        link.forward(direction, "t", properties=LONGEST)
        expect(target, "t", sent)

        send(source, "t", later)
        expect(target, "t", sent + later)


def empty_topic():
    with forwarding.link() as link:
        create(link.edge, "alarm")
        settings = {**forwarding.REFRESH, "debug": "metadata"}
        forwarder = link.forward("--to", "--prefix", "site.", "alarm", properties=settings)
        forwarder.wait_for_line("Received metadata.*application requested")
        assert not re.search(r"site\.alarm|cannot connect", forwarder.err()), forwarder.tail()

        send(link.edge, "alarm", "a")
        expect(link.center, "site.alarm", "a")


forwarding.run("linger.ms is the interval between batches", batches)
forwarding.run("a backlog and a burst do not linger", no_delay, "--to", [noise(1_010_000)])
forwarding.run("commands do not linger", no_delay, "--from", ["a"])
forwarding.run("a probe names no target that is yet to be created", empty_topic)
tap.done()
