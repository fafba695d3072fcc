# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl consume --decode`."""

import signal

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        shared.start()
        shared.busctl("topic", "create", "words", "odd")
        shared.busctl("produce", "words", stdin="one\ntwo\nthree\n")
        yield shared


def test_output_replaces_value(bus):
    """The command's output replaces the value, in a format and in JSON."""
    decode = "consume", "-e", "--decode", "tr a-z A-Z; echo"
    assert bus.busctl(*decode, "-f", r"%o %s\n", "words").stdout == "0 ONE\n1 TWO\n2 THREE\n"
    assert [record["value"] for record in bus.json(*decode, "words")] == ["ONE", "TWO", "THREE"]


def test_odd_values(bus):
    """An empty value and one larger than a pipe are decoded, and a null one is not."""
    large = "x" * 500_000
    bus.busctl("produce", "-J", "odd", stdin='{"value":""}\n{"value":null}\n')
    bus.busctl("produce", "odd", stdin=large)

    records = bus.json("consume", "-e", "--decode", "cat; echo .", "odd")
    assert [record["value"] for record in records] == [".", None, large + "."]


@pytest.mark.parametrize("group", [(), ("-G", "skips")], ids=["alone", "group"])
def test_failure(bus, group):
    """A record that cannot be decoded is reported with its offset, and the next one follows."""
    done = bus.busctl("consume", *group, "-e", "--decode", "grep -v two", "words")
    assert done.stdout == "one\nthree\n"
    assert "cannot decode words-0 at offset 1: the command has exited with status 1" in done.stderr
    if group:
        assert bus.busctl("consume", *group, "-e", "words").stdout == ""


def test_missing_command(bus):
    """A command that does not exist ends the run, and a group commits nothing."""
    consume = "consume", "-G", "typo", "-e", "words"
    done = bus.busctl(*consume, "--decode", "no-such-decoder", check=False)
    harness.expect_failure(done, 1, "no-such-decoder", "check its name")
    assert bus.busctl(*consume).stdout == "one\ntwo\nthree\n"


def test_interrupt(bus):
    """An interrupt ends a command that hangs, and the group gets its record again."""
    consume = "consume", "-G", "interrupted", "words"
    decoder = "grep -v two || { echo hangs >&2; tail -f /dev/null; }"
    process = bus.spawn([BUSCTL, "--socket", bus.socket, *consume, "--decode", decoder], "consume")
    process.until(lambda p: "hangs" in p.err(), "the second record")
    assert process.out() == "one\n"

    process.signal(signal.SIGINT)
    assert process.wait() == 0 and "cannot decode" not in process.err(), process.tail()
    assert bus.busctl(*consume, "-e").stdout == "two\nthree\n"
