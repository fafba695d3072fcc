# SPDX-License-Identifier: Apache-2.0
"""shmbus-forward names the cause of each failure, and skips nothing silently."""

import certificates
import forwarding
import harness
import pytest
from forwarding import GROUP, ONCE, create, expect, send, values

LARGE = forwarding.noise(1500000)

pytestmark = forwarding.NEEDS


def test_usage():
    """Invalid arguments and settings are rejected."""
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        to = "--to", "127.0.0.1:1"
        for arguments, text, message in (
            (("t",), "", "either --to or --from"),
            ((*to, "--from", "b:1", "t"), "", "either --to or --from"),
            (to, "", "expected a topic"),
            ((*to, "--rate", "fast", "t"), "", "invalid --rate"),
            ((*to, "--prefix", "a/", "t"), "", "invalid --prefix"),
            ((*to, "--nope", "t"), "", "unknown option --nope"),
            ((*to, "^("), "", "^("),
            ((*to, "-F", bus.directory, "t"), "", "cannot read"),
            ((*to, "t"), "\nnope=1", "stdin:2: No such configuration property"),
            ((*to, "t"), "acks", "expected NAME=VALUE"),
            (
                (*to, "t"),
                "\ufeff# a\r\n  enable.auto.commit = False \r\nnope=1\r\n",
                "stdin:3: No such",
            ),
            ((*to, "t"), "enable.auto.commit=false #1", "must be false"),  # a part of the value
            ((*to, "t"), "a\0c\0k\0s\0", "save the file as UTF-8"),
            ((*to, "-F", "/dev/zero", "t"), "", "larger than the limit of 1 MiB"),
            ((*to, "--max-outage", "1M", "t"), "", "minutes, not months"),
            ((*to, "t"), "enable.auto.commit=true", "must be false"),
            ((*to, "--max-outage", "long", "t"), "", "invalid --max-outage"),
            ((*to, "shmbus-forward.x"), "", "cannot forward topic"),
            (("--to", f"127.0.0.1:{bus.kafka()[0][1]}", "t"), "", "is the local cluster"),
        ):
            command = forwarding.PROGRAM, "--socket", bus.socket, "-F", "/dev/stdin", *arguments
            harness.expect_failure(bus.run(*command, stdin=text), 2, message)


@pytest.mark.needs("ip")
def test_cannot_connect():
    """A wrong address, certificate or password is reported."""
    with forwarding.link(hosts=True) as link, certificates.temporary_directory() as other:
        certificates.Authority(other)
        create(link.edge, "t")
        send(link.edge, "t", "abc")
        for address, properties, message in (
            ("center.invalid:9093", {}, "Failed to resolve 'center.invalid"),
            (f"{link.center.address}:1", {}, "Connection refused"),
            (None, {"ssl.ca.location": other / "ca.pem"}, "certificate verify failed"),
            (None, {"sasl.password": "wrong"}, "SASL authentication error"),
        ):
            forwarder = link.forward("--to", ONCE, "t", address=address, properties=properties)
            forwarder.wait_for_line(message)
            link.wait_lag(t=3)
            assert forwarder.stop() == 0
        link.center.stop()
        link.edge.stop()
        forwarder = link.forward("--to", ONCE, "t")
        forwarder.wait_for_line("waiting for busd")
        link.edge.start()
        forwarder.wait_for_line("Connection refused")
        link.center.start()
        expect(link.center, "t", "abc")
        link.wait_lag(t=0)


@pytest.mark.parametrize(
    "direction, mode", [("--to", ()), ("--to", (ONCE,)), ("--from", ())], ids=["to", "once", "from"]
)
def test_unusable_settings(direction, mode):
    """Settings with which librdkafka creates no client are reported, and tried again.

    Under a sanitizer, the exit also shows that the attempts have leaked nothing."""
    with forwarding.link() as link:
        source, target = link.ends(direction)
        create(source, "t")
        send(source, "t", "abc")
        missing = {"security.protocol": "SSL", "ssl.ca.location": link.directory / "missing.pem"}
        forwarder = link.forward(direction, *mode, "t", properties=missing)
        forwarder.wait_for_line("invalid settings for librdkafka: .*ssl.ca.location")

        def replace_settings(settings):
            path = forwarder.properties.with_suffix(".new")
            path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
            path.chmod(0o644)
            path.replace(forwarder.properties)

        replace_settings({"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"})
        forwarder.wait_for_line("invalid settings for librdkafka: .*sasl.username")
        replace_settings(link.properties)
        expect(target, "t", "abc")
        assert forwarder.stop() == 0, forwarder.tail()


@pytest.mark.parametrize("mode", [(), (ONCE,)], ids=["at-least-once", "exactly-once"])
def test_missing_rights(mode):
    """Missing rights are named.

    Grants exactly the rights that the manual lists."""
    with forwarding.link() as link:

        def grant(*arguments):
            link.center.busctl("acl", "add", "-x", "site", *arguments)

        link.center.busctl("acl", "remove", "--open", "-y")
        for topic in "free", "new", "old":
            create(link.edge, topic)
            send(link.edge, topic, "ab")
        create(link.center, "s.old")
        grant("-t", "s.free", "-o", "create,write")
        grant("-t", "s.new", "-o", "write")
        grant("-t", "s.*", "-o", "read" if mode else "describe")
        forwarder = link.forward("--to", *mode, "--prefix", "s.", "^")
        if mode:
            forwarder.wait_for_line("(?i)transactional.id.*grant the rights")
            grant("--transactional-id", "s.*", "-o", "write")
        forwarder.wait_for_line("new waits: .*cannot create.*grant the rights")
        forwarder.wait_for_line("old waits: .*authorization.*grant the rights")
        link.wait_lag(free=0, new=2, old=2)
        grant("-t", "s.*", "-o", "create,write")
        for topic in "s.free", "s.new", "s.old":
            expect(link.center, topic, "ab", repeats=not mode)


@pytest.mark.parametrize("way", forwarding.MODES, ids=" ".join)
def test_too_large(way):
    """A record that is too large stops its partition."""
    direction, *mode = way
    with forwarding.link() as link:
        source, target = link.ends(direction)
        for topic, sent in ("first", [LARGE, *"cd"]), ("middle", [*"ab", LARGE, *"cd"]):
            create(source, topic, "-c", "max.message.bytes=2m")
            create(target, topic)
            send(source, topic, sent)
        forwarder = link.forward(direction, *mode, "first", "middle")
        forwarder.wait_for_line("first-0 waits at offset 0: .*max.message.bytes")
        forwarder.wait_for_line("middle-0 waits at offset 2: .*max.message.bytes")
        expect(target, "middle", "ab", repeats=not mode)
        assert values(target, "first") == []

        target.busctl("topic", "alter", "first", "-c", "max.message.bytes=2m")
        expect(target, "first", [LARGE, *"cd"], repeats=not mode)
        assert forwarder.stop() == 0
        group = source.json("group", "list")[0]["group"]
        reset = "group", "reset", group, "middle:0", "--to", "offset", 3, "--execute"
        harness.until(lambda: source.busctl(*reset, check=False).returncode == 0, "an empty group")
        link.forward(direction, *mode, "first", "middle")
        expect(target, "middle", "abcd", repeats=not mode)


def test_invalid_in_batch():
    """The invalid record of a batch is found."""
    with forwarding.link() as link:
        create(link.edge, "t")
        create(link.center, "t", "-c", "cleanup.policy=compact")
        send(link.edge, "t", [f"{n}:{n}" for n in range(100)], "-k", ":")
        send(link.edge, "t", ["no key"])
        send(link.edge, "t", ["k:later"], "-k", ":")
        link.forward("--to", "t").wait_for_line("t-0 waits at offset 100")
        link.wait_lag(t=2)
        expect(link.center, "t", map(str, range(100)), repeats=True)


def test_first_batches():
    """No record of a topic's first batch passes a rejected one.

    The first batch of each topic is queued before the producer has the topic's metadata."""
    with forwarding.link() as link:
        topics = [f"t{n}" for n in range(100)]
        create(link.edge, *topics)
        create(link.center, *topics, "-c", "max.message.bytes=1000")
        forwarder = link.forward("--to", "^t")
        for topic in topics:
            send(link.edge, topic, [forwarding.noise(2000), *"x" * 100])
            forwarder.wait_for_line(f"{topic}-0 waits at offset 0")
            assert values(link.center, topic) == [], topic


def test_few_partitions():
    """--exactly-once merges partitions."""
    with forwarding.link() as link:
        create(link.edge, "t", "-p", 2)
        create(link.center, "t")
        for partition in 0, 1:
            send(link.edge, "t", "a", "-p", partition)
        link.forward("--to", ONCE, "t")
        link.wait_lag(t=0)
        expect(link.center, "t", "aa")


def test_oversized_request():
    """A record that makes the target disconnect stops only its partition."""
    with forwarding.link() as link:
        link.center.busctl("config", "set", "socket.request.max.bytes=65536")
        create(link.edge, "images", "t")
        send(link.edge, "images", [forwarding.noise(200000)])
        link.forward("--to", "images", "t")
        link.wait_health("link_stuck", "images-0 waits at offset 0: .*socket.request.max.bytes")
        send(link.edge, "t", "a")
        expect(link.center, "t", "a")


def test_memory_retention():
    """Health warns before a memory topic overtakes a link."""
    with forwarding.link(start=False) as link:
        link.edge.start()
        create(link.edge, "t", "--memory", "4m")
        link.forward("--to", "t")
        link.wait_lag(t=0)
        send(link.edge, "t", ["x" * 100000] * 30)
        link.wait_health("unread_records_expiring", f"{GROUP} in t")


def test_retention():
    """Health warns of retention, and skipped records are counted."""
    with forwarding.link(start=False) as link:
        edge, check = link.edge, "unread_records_expiring"
        for name in "log.retention.check.interval.ms", "log.initial.task.delay.ms":
            edge.settings[name] = "1h"  # so that nothing is deleted for its age
        edge.start()
        create(edge, "t", "-c", "retention.bytes=100m", "-c", "segment.bytes=1m")
        sent = [f"{n:0100000}" for n in range(50)]
        send(edge, "t", sent)
        forwarder = link.forward("--to", "t")
        link.wait_lag(t=50)
        edge.wait_problem(check, present=False)
        edge.busctl("topic", "alter", "t", "-c", "retention.ms=2")
        edge.wait_problem(check)
        edge.busctl("topic", "alter", "t", "-c", "retention.ms")
        edge.wait_problem(check, present=False)
        assert forwarder.stop() == 0  # the warning must not depend on it
        edge.busctl("topic", "alter", "t", "-c", "retention.bytes=6m")
        edge.wait_problem(check)
        assert f"{GROUP} in t" in edge.busctl("health", "-t", 60, check=False).stdout
        assert edge.partitions("t")[0]["start_offset"] == 0

        edge.busctl("topic", "delete-records", "--yes", "t:0", "--before", "offset", 48)
        link.start_center()
        link.forward("--to", "t").wait_for_line("t-0: skipped 48 records from offset 0")
        expect(link.center, "t", sent[48:])
        edge.wait_problem(check, present=False)


def test_retention_in_outage():
    """Records that are deleted under an open cursor are counted.

    The forwarder opens its cursor at once, but reads only when it has reached the center."""
    with forwarding.link() as link:
        link.center.stop()
        create(link.edge, "t")
        send(link.edge, "t", "abc")
        forwarder = link.forward("--to", "t")
        link.wait_lag(t=3)

        link.edge.busctl("topic", "delete-records", "--yes", "t:0", "--before", "offset", 2)
        link.center.start()
        expect(link.center, "t", "c")
        forwarder.wait_for_line("t-0: skipped 2 records from offset 0")
        link.wait_health("link_records_skipped", "t-0 has 2 skipped")


def test_remote_retention():
    """--from counts skipped records."""
    with forwarding.link() as link:
        create(link.center, "t")
        send(link.center, "t", "a")
        forwarder = link.forward("--from", ONCE, "t")
        expect(link.edge, "t", "a")
        assert forwarder.stop() == 0
        send(link.center, "t", "bcd")
        link.center.busctl("topic", "delete-records", "--yes", "t:0", "--before", "offset", 3)
        link.forward("--from", ONCE, "t").wait_for_line("t-0: skipped 2 records from offset 1")
        expect(link.edge, "t", "ad")


def test_corrupt_source():
    """--from stops at a corrupt batch.

    Changes a batch that the center has verified, so that only the forwarder can notice."""
    with forwarding.link() as link:
        create(link.center, "t", "-c", "storage.type=memory")  # or the center would verify it again
        create(link.center, "other")
        for value in "a", "hello", "c":
            send(link.center, "t", [value], "-X", "direct=never")
        link.forward("--from", "--prefix", "first.", "t", name="first")
        expect(link.edge, "first.t", ["a", "hello", "c"])
        with open(link.center.memory_partition_dir("t") / f"{0:020}.log", "r+b") as segment:
            segment.seek(segment.read(4096).index(b"hello"))
            segment.write(b"J")
        link.forward("--from", "t", "other").wait_for_line("t-0 waits at offset 1: .*CRC")
        send(link.center, "other", "x")
        expect(link.edge, "other", "x")
        expect(link.edge, "t", "a")
