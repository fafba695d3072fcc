# SPDX-License-Identifier: Apache-2.0
"""What shmbus-forward does to save traffic."""

import re

import forwarding
from forwarding import create, expect, noise, send

LONGEST = {"linger.ms": 900000}

pytestmark = forwarding.NEEDS


def test_batches():
    """linger.ms is the interval between batches."""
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


def test_backlog_does_not_linger():
    """A backlog and a burst do not linger."""
    no_delay("--to", [noise(1_010_000)])


def test_commands_do_not_linger():
    """Commands do not linger."""
    no_delay("--from", ["a"])


def test_empty_topic():
    """A probe names no target that is yet to be created."""
    with forwarding.link() as link:
        create(link.edge, "alarm")
        settings = {**forwarding.REFRESH, "debug": "metadata"}
        forwarder = link.forward("--to", "--prefix", "site.", "alarm", properties=settings)
        forwarder.wait_for_line("Received metadata.*application requested")
        assert not re.search(r"site\.alarm|cannot connect", forwarder.err()), forwarder.tail()

        send(link.edge, "alarm", "a")
        expect(link.center, "site.alarm", "a")
