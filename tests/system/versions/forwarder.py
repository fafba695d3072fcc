# SPDX-License-Identifier: Apache-2.0
"""The positions of shmbus-forward outlast a new field, and a newer format is left alone."""

import forwarding
import harness
import tap
from forwarding import ONCE, create, expect, send

NEXT = harness.BUILD / "tests/system/versions/forward_next"


def versions():
    with forwarding.link() as link:
        create(link.edge, "t")

        def forward(program, expected):
            """Passes one more record, and returns the stored position."""
            link.program = program
            send(link.edge, "t", expected[-1])
            forwarder = link.forward("--to", ONCE, "t")
            expect(link.center, "t", expected)
            link.wait_lag(t=0)
            assert forwarder.stop() == 0 and "may have" not in forwarder.err(), forwarder.tail()
            return forwarding.stored_positions(link.edge)[-1].value

        first = forward(forwarding.PROGRAM, "a")
        assert len(forward(NEXT, "ab")) > len(first)
        last = forward(forwarding.PROGRAM, "abc")

        forwarding.store_position(link.edge, "t-0", b"\0\1" + last[2:])
        before = forwarding.stored_positions(link.edge)
        send(link.edge, "t", "d")
        forwarder = link.forward("--to", ONCE, "t")
        assert forwarder.wait() == 2 and "format version 1" in forwarder.err(), forwarder.tail()
        assert forwarding.stored_positions(link.edge) == before
        expect(link.center, "t", "abc")


forwarding.run("a forwarder reads more or fewer fields, but no newer format", versions)
tap.done()
