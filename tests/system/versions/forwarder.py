# SPDX-License-Identifier: Apache-2.0
"""What shmbus-forward stores outlasts a new field, and a newer format is left alone."""

import forwarding
import harness
from forwarding import GROUP, ONCE, commit_metadata, create, edit_commit, expect, send

NEXT = harness.BUILD / "tests/system/versions/forward_next"

pytestmark = forwarding.NEEDS


def test_versions():
    """A forwarder reads more or fewer fields, but no newer format."""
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


def test_texts():
    """A status or a commit may have more fields, but no newer format."""
    with forwarding.link() as link:
        edge, center = link.edge, link.center
        status, commit = (edge, GROUP, GROUP), (center, "remote", "t")
        create(center, "t")

        def start():
            return link.forward("--from", "t", properties={"group.id": "remote"})

        def forward(expected):
            send(center, "t", expected[-1])
            forwarder = start()
            expect(edge, "t", expected)
            link.wait_remote_offset(len(expected))
            assert forwarder.stop() == 0 and "may have" not in forwarder.err(), forwarder.tail()

        # One more field does no harm, nor does a newer link that shares the remote group.
        forward("a")
        edit_commit(*status, "version=0", "version=0 more=x")
        edit_commit(*commit, "version=0 link=", "version=1 link=9")
        forward("ab")

        send(center, "t", "c")
        newer = edit_commit(*commit, "version=0", "version=1")
        forwarder = start()
        link.wait_health("link_stuck", "t-0: its commit .* has format version 1")
        assert forwarder.stop() == 0 and commit_metadata(*commit) == newer

        # The fields after an unknown one still count: these show a restore.
        edit_commit(*commit, "version=1", "version=0 more=x")
        edit_commit(*commit, "records=2", "records=3")
        forwarder = start()
        link.wait_health("link_stuck", "t-0 .* its position was restored")
        assert forwarder.stop() == 0

        newer = edit_commit(*status, "version=0", "version=1")
        forwarder = start()
        assert forwarder.wait() == 2 and "link has format version 1" in forwarder.err()
        assert commit_metadata(*status) == newer
        link.wait_health("link_stopped", GROUP)
        expect(edge, "t", "ab")
