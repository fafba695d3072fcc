# SPDX-License-Identifier: Apache-2.0
"""Tests how past losses begin and end, that an operator's orders cause no warning, and the checks
of a broker's identity."""

import os
import shutil
import signal
import subprocess
import time

import cluster
import harness
import pytest

SETTINGS = {"socket.mode": "0666", "group.initial.rebalance.delay.ms": 0}
SMALL = "-cretention.bytes=2m", "-csegment.bytes=1m"
DELETED = "unread_records_deleted"


def health(bus, *options):
    return bus.busctl("health", "-t", 60, *options, check=False)


def acknowledge(bus):
    done = health(bus, "--acknowledge", "--class", "loss")
    assert done.returncode == 0, done


def read_one(bus, topic, group):
    bus.busctl("consume", "--group", group, "-c", 1, "-f", "%o", topic)


def start_group(bus, topic, *options):
    """Leaves a stopped group with two unread records."""
    bus.busctl("topic", "create", topic, *options)
    bus.busctl("produce", topic, stdin="a\nb\nc\n")
    read_one(bus, topic, f"{topic}.reader")


def overflow(bus, topic):
    end = bus.partitions(topic)[0]["end_offset"]
    bus.busctl("produce", topic, stdin=("x" * 100_000 + "\n") * 80)
    harness.until(lambda: bus.partitions(topic)[0]["start_offset"] > end, "retention")


def stopped_group(*options):
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        start_group(bus, "t", *options)
        assert not bus.problem(DELETED)
        overflow(bus, "t")
        assert bus.problem(DELETED).endswith(": t.reader in t-0")
        assert [health(bus, "-c", name).returncode for name in ("loss", "application")] == [1, 0]
        assert "t.reader" in bus.busctl("cluster", "status", "-t", 60).stdout

        if os.geteuid() == 0:
            command = bus.program("busctl"), "--socket", bus.socket, "health", "-a", "-t", 60
            env = harness.without_leak_check(bus.environment())
            done = bus.run(*command, env=env, preexec=harness.drop_root)
            assert done.returncode == 3 and "not authorized" in done.stdout, done
            assert bus.problem(DELETED)

        # While the group stays stopped, it is not reported again.
        acknowledge(bus)
        bus.expect_restart()
        overflow(bus, "t")
        assert not bus.problem(DELETED)

        # Another loss is, even if the group has returned before any check.
        read_one(bus, "t", "t.reader")
        overflow(bus, "t")
        read_one(bus, "t", "t.reader")
        assert "group t.reader: up to" in bus.busd.err(), bus.busd.tail()
        bus.expect_restart()
        assert bus.problem(DELETED).endswith(": t.reader in t-0")
        bus.busctl("group", "delete", "t.reader")
        assert not bus.problem(DELETED)


def test_retention_passes_stopped_group():
    """Retention passes a stopped group."""
    stopped_group(*SMALL)


def test_memory_topic_passes_stopped_group():
    """A memory topic passes a stopped group."""
    stopped_group("--memory", "4m")


@pytest.mark.parametrize("options", [SMALL, ("--memory", "4m")], ids=["disk", "memory"])
def test_stopped_group_that_wants_the_latest(options):
    """What a group with consume.mode=latest has missed while it was stopped is no loss."""
    with harness.Bus(settings={**SETTINGS, "offset.metadata.max.bytes": 0}) as bus:
        bus.start()
        start_group(bus, "t", *options)
        latest = "consume", "--group", "latest", "-X", "consume.mode=latest", "-c", 1, "t"
        bus.busctl(*latest)
        assert bus.json("group", "describe", "latest")[0]["partitions"][0]["committed"] == 3

        overflow(bus, "t")
        bus.expect_restart()
        bus.busctl(*latest)
        overflow(bus, "t")
        assert bus.problem(DELETED).endswith(": t.reader in t-0")


def test_age_of_a_batch(bus):
    """The age of a group and of a queue is that of the first record in a batch that spans hours."""
    bus.start()
    bus.busctl("queue", "create", "t")
    bus.busctl("group", "reset", "g", "t", "--to", "beginning", "--execute")
    times = [int(time.time() - hours * 3600) * 1000 for hours in (3, 0)]
    bus.busctl(
        "produce", "-J", "t", stdin="".join(f'{{"value": "x", "timestamp": {t}}}\n' for t in times)
    )

    for group in "g", "t":
        (row,) = bus.json("group", "describe", group)[0]["partitions"]
        assert row["oldest_ms"] // 3600000 == 3, row


def issue_certificate(directory, start_day, end_day):
    """Only `openssl ca` can set both dates in all versions of OpenSSL."""

    def date(day):
        return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + day * 86400))

    (directory / "index").write_text("")
    (directory / "ca.conf").write_text("[ca]\ndatabase=index\nserial=serial\n[any]\nCN=supplied\n")
    for command in (
        "req -new -newkey ed25519 -nodes -keyout key.pem -subj /CN=bus -out request.pem",
        "ca -batch -config ca.conf -name ca -policy any -md default -outdir . -create_serial "
        "-selfsign -keyfile key.pem -in request.pem -out bus.pem "
        f"-startdate {date(start_day)} -enddate {date(end_day)}",
    ):
        subprocess.run(
            ["openssl", *command.split()], cwd=directory, check=True, capture_output=True
        )


@pytest.mark.needs("openssl")
def test_certificate():
    """A certificate expires, and is renewed."""
    with harness.Bus(settings={"listeners": "SASL_SSL://127.0.0.1:0"}) as bus:
        bus.settings["ssl.certificate.location"] = bus.directory / "bus.pem"
        bus.settings["ssl.key.location"] = bus.directory / "key.pem"

        def renew(start_day, end_day):
            issue_certificate(bus.directory, start_day, end_day)
            bus.busd.signal(signal.SIGHUP)

        issue_certificate(bus.directory, -365, -1)
        bus.start()
        bus.wait_problem("certificate", text="CN=bus has expired")
        bus.busctl("cluster", "status", "-t", 60)
        renew(-1, 5)  # short-lived, but new
        bus.wait_problem("certificate", present=False)
        renew(-345, 19.5)
        bus.wait_problem("certificate", text="expires within 20 days")
        renew(1, 365)
        bus.wait_problem("certificate", text="not valid yet")
        renew(-325, 40)
        bus.wait_problem("certificate", present=False)


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={**SETTINGS, "offsets.topic.num.partitions": 1}) as three:
        yield three


def test_losses_in_a_cluster(brokers):
    """Purges and acknowledgements outlast a fail-over.

    The real losses come last, so their reports show that the purges have been seen too."""
    a = brokers.node(1)
    for topic in "purged", "lost":
        start_group(a, topic, "-r", 3, *SMALL)
        a.busctl("queue", "create", f"{topic}.queue", "-t", topic)
    a.busctl("topic", "delete-records", "--yes", "purged", "--before", "end")
    overflow(a, "lost")

    def reports():
        return " ".join(broker.problem(DELETED) for broker in brokers if broker is not stopped)

    stopped = None
    brokers.until(lambda: "lost.reader" in reports() and "lost.queue" in reports(), "the reports")
    assert "purged" not in reports(), reports()
    coordinator = next(each for each in brokers if "lost.reader" in each.problem(DELETED))
    other = brokers.others(coordinator)[0]
    acknowledge(other)
    assert not reports().strip(), reports()

    stopped = coordinator
    assert stopped.stop() == 0
    other.busctl("group", "describe", "lost.reader")  # waits for the new coordinator
    other.busctl("produce", "purged", stdin="d\n")
    assert other.busctl("work", "--print", "-c", 1, "-t", "purged", "purged.queue").stdout == "d\n"
    assert not reports().strip(), reports()
    stopped.start()
    brokers.wait_healthy()


def test_losses_on_other_brokers(brokers):
    """A loss is found where the coordinator has no replica.

    Each broker has the only replica of one topic, and just one is the coordinator."""
    topics = {broker: f"on{broker.node}" for broker in brokers}
    for broker, topic in topics.items():
        start_group(broker, topic, "-r", 1, *SMALL)
        assert broker.partitions(topic)[0]["leader"] == broker.node

    for broker, topic in topics.items():
        assert not broker.problem(DELETED)
        overflow(broker, topic)
        broker.wait_problem(DELETED, text=f"{topic}.reader in {topic}-0")
    acknowledge(brokers.node(1))
    assert not any(broker.problem(DELETED) for broker in brokers)


def test_reinstalled_first_host(brokers):
    """The first host returns with an empty disk."""
    a, b, _ = brokers
    assert a.stop() == 0
    a.remove_shared_memory()
    shutil.move(a.data, a.directory / "unmounted")
    a.start()
    a.wait_problem("broker_reinstalled")
    assert "invite --replace" in health(a).stdout
    b.wait_problem("broker_address", text="invite --replace")
    for broker in brokers.others(a):
        broker.kill()
    a.wait_problem("broker_reinstalled", present=False)
