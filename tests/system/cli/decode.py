# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl consume --decode`, and the limits on the output of its command and of `reply`."""

import os
import signal

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"

# Only a kill ends this command. Its output is finite, so that a failure cannot fill the memory.
TOO_MUCH = "head -c 65M /dev/zero; tail -f /dev/null"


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


def test_endless_output(bus):
    """A command that writes too much is killed. That ends the run, and a group commits nothing."""
    consume = "consume", "-G", "endless", "-e", "words"
    done = bus.busctl(*consume, "--decode", TOO_MUCH, check=False)
    harness.expect_failure(done, 1, "offset 0", "exceeds the limit of 67108864 bytes")
    assert bus.busctl(*consume).stdout == "one\ntwo\nthree\n"


def test_output_of_descendant(bus):
    """A descendant that outlives the command can write as much as the command, and no more."""
    proceed, report = bus.directory / "proceed", bus.directory / "report"
    os.mkfifo(proceed)
    writes = f"head -c 1M /dev/zero && echo some >>{report}; head -c 64M /dev/zero"
    decoder = (
        f"{{ read _ <{proceed}; {writes}; echo $? >>{report}; }} 2>/dev/null & cat >/dev/stdout"
    )
    assert bus.busctl("consume", "-c", 1, "--decode", decoder, "words").stdout == "one\n"

    proceed.write_text("\n")
    harness.until(lambda: report.exists() and report.read_text()[-2:-1].isdigit(), "the report")
    assert report.read_text() == "some\n1\n"


def test_endless_reply(bus):
    """reply kills a command whose output exceeds what the reply topic can take, and serves on."""
    bus.busctl("topic", "create", "sized.replies", "-p", 1, "-c", "max.message.bytes=2m")
    script = f'read -r size; [ "$size" = all ] || exec head -c "$size" /dev/zero; {TOO_MUCH}'
    reply = "reply", "-X", "buffer.memory=64k", "sized", "--", "sh", "-c", script
    server = bus.spawn([BUSCTL, "--socket", bus.socket, *reply], "reply")
    server.until(lambda p: "serving" in p.err(), "the server")

    request = "request", "-t", "1m", "-f", "%S", "sized"
    done = bus.busctl(*request, "all", check=False)
    harness.expect_failure(done, 1, "2097152 bytes", "sized.replies", "max.message.bytes")
    assert bus.busctl(*request, "2000000").stdout == "2000000"
    assert server.stop() == 0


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
