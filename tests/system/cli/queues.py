# SPDX-License-Identifier: Apache-2.0
"""Tests what an operator sees of queues, and does with them: busctl queue, the metrics, the
console's data and the health checks."""

import contextlib
import re
import sys
import time

import cluster
import harness
import pytest
import web
import wire_member
from harness import expect_failure

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share  # noqa: E402
from wire_client.share import ACCEPT, REJECT, RELEASE, batch  # noqa: E402

BUSCTL = harness.BUILD / "tools/busctl/busctl"
HOUR_MS = 3600 * 1000
STATES = ("waiting", "running", "delayed", "dead")
SETTINGS = {
    **web.LISTENER,
    **wire_member.SETTINGS,
    "group.share.record.lock.duration.ms": HOUR_MS,
    "group.share.session.timeout.ms": HOUR_MS,
}


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, **SETTINGS}) as shared:
        shared.start()
        yield shared
        assert shared.stop() == 0


def produce(bus, topic, jobs, age_ms=0):
    """Writes one batch of (key, value, headers)."""
    now = int(time.time() * 1000)
    records = batches.build([(now - age_ms, *job) for job in jobs])
    with connection.Client(bus.socket) as client:
        assert fixture.produce(client, topic, records, acks=-1)["ErrorCode"] == 0


def create(bus, name, count, *options):
    bus.busctl("queue", "create", name, *options)
    bus.busctl("produce", "-p", 0, name, stdin="".join(f"job {i}\n" for i in range(count)))


@contextlib.contextmanager
def worker(bus, name, coordinator=None):
    with connection.Client((coordinator or bus).socket) as client:
        joined = share.heartbeat(client, name, "m", topics=[name])
        (topic,) = joined["Assignment"]["TopicPartitions"]
        with share.Worker(connection.Client(bus.socket), name, topic["TopicId"]) as session:
            yield session
        assert share.heartbeat(client, name, "m", share.CLOSE)["ErrorCode"] == 0


def describe(bus, name):
    (queue,) = bus.json("queue", "describe", name)
    return queue


def counts(row):
    return tuple(row.get(state) for state in STATES)


def wait_counts(bus, name, *expected):
    harness.until(
        lambda: counts(describe(bus, name)) == expected,
        f"the counts {expected}",
        detail=lambda: str(describe(bus, name)),
    )


def wait_letters(bus, name, count):
    def are_written():
        queue = describe(bus, name)
        return queue["dead"] == count and queue["partitions"][0]["unwritten"] == 0

    harness.until(are_written, f"{count} dead letters")


def reject_all(bus, name, count):
    with worker(bus, name) as w:
        offsets = [offset for offset, _, _ in w.take(count)]
        assert len(offsets) == count and w.ack(batch(offsets[0], offsets[-1], REJECT)) == 0
    wait_letters(bus, name, count)


def read(bus, topic, offset=0):
    """Returns the records from an offset on as (key, value, headers)."""
    with connection.Client(bus.socket) as client:
        found = batches.read(fixture.fetch(client, topic, version=11, offset=offset)["Records"])
    return [tuple(r[2:]) for _, records in found for r in records if r[0] >= offset]


def metrics(bus, name):
    """Returns the counts and the age of partition 0."""
    text = web.get(bus, "/metrics").body.decode()
    labels = f'group="{name}",topic="{name}",partition="0"'
    found = dict(re.findall(rf'^shmbus_share_records{{{labels},state="(\w+)"}} (\d+)', text, re.M))
    age = re.findall(rf"^shmbus_share_oldest_record_age_seconds{{{labels}}} (\d+)", text, re.M)
    return counts({state: int(n) for state, n in found.items()}), int(age[0]) if age else None


def problem(bus, check):
    bus.wait_problem(check)
    assert bus.busctl("health", check=False).returncode != 0
    return next(p for p in bus.json("status")[0]["problems"] if p["check"] == check)["message"]


@pytest.mark.step
def test_creates(bus):
    """queue create can be repeated, and leaves consumer groups alone."""
    bus.busctl("topic", "create", "uploads", "-p", 2)
    bus.busctl("produce", "uploads", stdin="a\nb\nc\n")
    done = bus.busctl("queue", "create", "thumbs", "-t", "uploads")
    assert done.stdout == "queue thumbs: created with topics uploads and thumbs.dead\n", done
    queue = describe(bus, "thumbs")
    assert counts(queue) == (3, 0, 0, 0) and len(queue["partitions"]) == 2, queue

    bus.busctl("queue", "reset", "thumbs", "--to", "end", "--execute")
    bus.busctl("queue", "create", "thumbs", "-t", "uploads", "-c", "share.retry.backoff.ms=2s")
    assert counts(describe(bus, "thumbs")) == (0, 0, 0, 0)
    settings = {row["name"]: row["value"] for row in bus.json("config", "list", "-g", "thumbs")}
    assert settings["share.retry.backoff.ms"] == "2000", settings

    bus.busctl("group", "reset", "plain", "uploads", "--to", "end", "--execute")
    expect_failure(bus.busctl("queue", "create", "plain", check=False), 1, "consumer group")
    for command in (["describe"], ["retry"], ["delete"], ["reset", "--to", "end"]):
        expect_failure(bus.busctl("queue", *command, "plain", check=False), 1, "is not a queue")
        expect_failure(bus.busctl("queue", *command, "none", check=False), 1, "does not exist")
    assert [row["queue"] for row in bus.json("queue", "list")] == ["thumbs"]
    offered = bus.run(BUSCTL, "__complete", "--socket", bus.socket, "queue", "retry", "")
    assert offered.stdout == "thumbs\n", offered
    assert "plain" not in {row["topic"] for row in bus.json("topic", "list")}


def test_shows_states(bus):
    """busctl, the metrics and the console count jobs by their state."""
    bus.busctl("queue", "create", "q", "-c", f"share.retry.backoff.ms={HOUR_MS}")
    produce(bus, "q", [(None, b"done", [])], age_ms=3 * HOUR_MS)
    produce(bus, "q", [(None, b"job", [])] * 10, age_ms=HOUR_MS)
    harness.until(lambda: metrics(bus, "q")[0] == (11, 0, 0, 0), "the jobs without a worker")
    with worker(bus, "q") as w:
        assert len(w.take(7)) == 7
        assert w.ack(batch(0, 0, ACCEPT), batch(1, 2, RELEASE), batch(3, 3, REJECT)) == 0
        wait_letters(bus, "q", 1)
        queue = describe(bus, "q")
        assert counts(queue) == (4, 3, 2, 1) and queue["workers"] == 1, queue
        assert HOUR_MS <= queue["oldest_ms"] < 2 * HOUR_MS, queue
        listed = bus.busctl("queue", "list").stdout
        assert re.search(r"^q +1 +0 +4 +3 +2 +1 +1h \d+m +q.dead$", listed, re.M), listed

        harness.until(lambda: metrics(bus, "q")[0] == (4, 3, 2, 0), "the metrics")
        assert 3600 <= metrics(bus, "q")[1] < 7200
        groups = [group for page in web.pages(bus, "/api/groups") for group in page["groups"]]
        (shown,) = [group for group in groups if group["name"] == "q" and group["offsets"]]
        assert counts(shown["offsets"][0]) == (4, 3, 2, 0), shown
        assert (shown["type"], shown["dead_letter_topic"]) == ("share", "q.dead"), shown

        (group,) = bus.json("group", "describe", "-m", "q")
        assert (group["type"], group["state"], group["lag"]) == ("share", "Stable", 9), group
        assert group["members"][0]["assignment"] == "q:0" and not group["partitions"][0]["member"]
        for command in (["delete"], ["reset", "--to", "end", "--execute"]):
            expect_failure(bus.busctl("queue", *command, "q", check=False), 1, "has 1 member")
    assert problem(bus, "dead_letters").endswith("1 in q.dead")
    assert "warning: broker 1 reports: jobs" in bus.busctl("cluster", "status", "-t", 60).stdout
    bus.busctl("queue", "retry", "q")
    bus.wait_problem("dead_letters", present=False)
    assert bus.busctl("health").returncode == 0


def test_retries_exactly(bus):
    """queue retry sends each job back once, as it was."""
    jobs = [
        (b"\xff\0", b"\0\x80", [("a", b"1"), ("a", None), ("__dlq.errors.topic", b"own")]),
        (b"", b"", []),
        (b"key", None, []),
        (None, None, []),
    ]
    bus.busctl("queue", "create", "exact")
    produce(bus, "exact", jobs)
    reject_all(bus, "exact", 4)
    produce(bus, "exact.dead", read(bus, "exact.dead")[:2])  # as after a fail-over
    assert bus.busctl("queue", "retry", "exact").stdout == "queue exact: 4 jobs sent back\n"
    assert bus.busctl("queue", "retry", "exact").stdout == "queue exact: 0 jobs sent back\n"
    first, marker = read(bus, "exact")[:4], ("bus_retry", b"exact exact")
    expected = [(key, value, [marker, *headers]) for key, value, headers in first]
    assert read(bus, "exact", 4) == expected, read(bus, "exact")
    assert counts(describe(bus, "exact")) == (4, 0, 0, 0)
    assert "exact.dead.retry" not in bus.busctl("group", "list").stdout


def test_retries_concurrently(bus):
    """Two runs of queue retry at once send each job once."""
    create(bus, "twice", 250)
    reject_all(bus, "twice", 250)
    command = [BUSCTL, "--socket", bus.socket, "queue", "retry", "twice"]
    runs = [bus.spawn(command, "retry") for _ in range(2)]
    assert [run.wait() for run in runs] == [0, 0], [run.tail() for run in runs]
    assert [job[1] for job in read(bus, "twice", 250)] == [b"job %d" % i for i in range(250)]


def test_retries_without_copies(bus):
    """queue retry sends the original if a letter has no copy."""
    create(bus, "bare", 3)
    bus.busctl("config", "set", "-g", "bare", "errors.deadletterqueue.copy.record.enable=false")
    reject_all(bus, "bare", 3)
    bus.busctl("topic", "delete-records", "--yes", "bare", "--before", 1)
    done = bus.busctl("queue", "retry", "bare")
    assert "2 jobs" in done.stdout and "offset 0 of bare-0 is lost" in done.stderr, done
    assert [job[1] for job in read(bus, "bare", 3)] == [b"job 1", b"job 2"]


def test_retries_after_recreation(bus):
    """queue retry takes no original from a new topic of that name."""
    create(bus, "again", 3)
    bus.busctl("config", "set", "-g", "again", "errors.deadletterqueue.copy.record.enable=false")
    reject_all(bus, "again", 3)
    bus.busctl("topic", "delete", "--yes", "again")
    create(bus, "again", 2)
    done = bus.busctl("queue", "retry", "again")
    assert "0 jobs" in done.stdout and done.stderr.count("is lost") == 3, done
    assert counts(describe(bus, "again")) == (2, 0, 0, 0)


def test_retry_stops(bus):
    """queue retry stops at a forged letter, and repeats nothing."""
    create(bus, "stops", 2)
    bus.busctl("topic", "create", "victim")
    reject_all(bus, "stops", 2)
    key, value, headers = read(bus, "stops.dead")[0]
    produce(bus, "stops.dead", [(key, value, [("__dlq.errors.topic", b"victim"), *headers[1:]])])
    for _ in range(2):
        done = bus.busctl("queue", "retry", "stops", check=False)
        assert done.returncode == 1 and "offset 2 of stops.dead-0" in done.stderr, done
        assert counts(describe(bus, "stops")) == (2, 0, 0, 1) and not read(bus, "victim")


def test_retries_for_one_queue(bus):
    """queue retry repeats no job in another queue."""
    create(bus, "orders", 1)
    bus.busctl("queue", "create", "bills", "-t", "orders")
    for _ in range(2):
        reject_all(bus, "orders", 1)
        bus.busctl("queue", "retry", "orders")
    assert [len(headers) for *_, headers in read(bus, "orders")] == [0, 1, 1]
    bus.busctl("produce", "orders", stdin="next\n")
    for name in "orders", "bills":
        assert (
            bus.busctl("work", "--print", "-c", 2, "-t", "orders", name).stdout == "job 0\nnext\n"
        )
        wait_counts(bus, name, 0, 0, 0, 0)


def spawn_member(bus, group, topic):
    """Starts a consumer of libbus that has read the first job, and commits nothing."""
    command = [BUSCTL, "--socket", bus.socket, "consume", "-G", group, topic]
    member = bus.spawn([*command, "-X", "enable.auto.commit=false"], group)
    member.wait_for_line("job 0")
    return member


def test_retries_for_no_consumer_group(bus):
    """queue retry repeats no job in a group of libbus."""
    create(bus, "sales", 1)
    assert bus.busctl("consume", "-e", "-G", "stopped", "sales").stdout == "job 0\n"
    running = spawn_member(bus, "running", "sales")
    kafka = wire_member.Member(bus, "one", "classic", "sales", session_ms=60000)
    kafka.start_join()
    assert kafka.read_join()[0] == 0
    kafka.send_sync({kafka.id: ""})
    assert kafka.read_sync() == kafka.commit(1) == 0
    assert wire_member.Member(bus, "link", "shmbus-forward.up", "sales").commit(1) == 0

    reject_all(bus, "sales", 1)
    notes = bus.busctl("queue", "retry", "sales").stderr
    named = dict(re.findall(r"group (\S+) also reads topic sales, .* again(.*)", notes))
    perhaps = " if it uses a Kafka client"
    assert named == {"classic": "", "shmbus-forward.up": "", "stopped": perhaps}, notes

    # A group commits past the copy, even if no record follows.
    assert bus.busctl("consume", "-e", "-G", "stopped", "sales").stdout == ""
    assert bus.json("group", "describe", "stopped")[0]["partitions"][0]["lag"] == 0

    bus.busctl("produce", "sales", stdin="next\n")
    running.wait_for_line("next")
    assert running.stop() == 0 and running.lines() == ["job 0", "next"], running.tail()
    assert bus.busctl("consume", "-e", "-G", "later", "sales").stdout == "job 0\nnext\n"
    everything = bus.busctl("consume", "-e", "-X", "group.id=later", "sales").stdout
    assert everything == "job 0\njob 0\nnext\n", everything


def test_retries_largest_job(bus):
    """queue retry omits its header only if no group needs it."""
    job = (None, b"x" * 4900, [])
    limit = len(batches.build([(0, *job)])) + 10
    bus.busctl("queue", "create", "tight", "-c", f"max.message.bytes={limit}")
    produce(bus, "tight", [job])
    reject_all(bus, "tight", 1)
    bus.busctl("queue", "retry", "tight")
    assert read(bus, "tight") == [job, job]

    bus.busctl("consume", "-e", "-G", "audit", "tight")
    reject_all(bus, "tight", 1)
    expect_failure(bus.busctl("queue", "retry", "tight", check=False), 1, "max.message.bytes")
    assert len(read(bus, "tight")) == 2


def test_retry_ends_despite_skipped_record(bus):
    """queue retry ends although its group skips a record."""
    create(bus, "skips", 1)
    reject_all(bus, "skips", 1)
    produce(bus, "skips.dead", [(None, b"forged", [("bus_retry", b"skips.dead other")])])
    assert bus.busctl("queue", "retry", "skips").stdout == "queue skips: 1 job sent back\n"


def test_retry_keeps_unread_letters(bus):
    """queue retry deletes no letter that a group has yet to read, unless it is forced."""

    def alerts(*options):
        return bus.busctl("consume", *options, "-G", "alerts", "watched.dead").stdout

    create(bus, "watched", 3)
    reject_all(bus, "watched", 3)
    assert alerts("-c", 1) == "job 0\n"
    for letter, left in ("job 1\n", 2), ("job 2\n", 1):
        done = bus.busctl("queue", "retry", "watched", check=False)
        assert done.returncode == 1 and "group alerts has yet to read" in done.stderr, done
        assert counts(describe(bus, "watched")) == (3 - left, 0, 0, left)
        assert alerts("-c", 1) == letter
    assert "1 job sent" in bus.busctl("queue", "retry", "watched").stdout

    reject_all(bus, "watched", 3)
    assert "3 jobs sent" in bus.busctl("queue", "retry", "--force", "watched").stdout
    assert "0 jobs sent" in bus.busctl("queue", "retry", "watched").stdout


def test_keeps_topic_of_running_reader(bus):
    """queue delete keeps a topic that a consumer without a group is reading."""
    create(bus, "tailed", 1)
    reader = bus.spawn([BUSCTL, "--socket", bus.socket, "consume", "tailed"], "tail")
    reader.wait_for_line("job 0")
    done = bus.busctl("queue", "delete", "tailed")
    assert "topic tailed, which a client is reading" in done.stderr, done
    assert "topic tailed.dead: deleted" in done.stdout, done

    bus.busctl("produce", "tailed", stdin="next\n")
    reader.wait_for_line("next")
    assert reader.stop() == 0, reader.tail()


def test_keeps_shared_topic(bus):
    """queue delete keeps a topic that another group reads."""
    create(bus, "photos", 3)
    bus.busctl("queue", "create", "faces", "-t", "photos")
    assert "topic photos, which queue faces" in bus.busctl("queue", "delete", "photos").stderr
    assert counts(describe(bus, "faces")) == (3, 0, 0, 0)

    create(bus, "paid", 2)
    bus.busctl("consume", "-c", 1, "-G", "billing", "paid")
    done = bus.busctl("queue", "delete", "paid")
    assert "topic paid, which group billing" in done.stderr, done
    assert "topic paid.dead: deleted" in done.stdout, done
    assert bus.busctl("consume", "-e", "-G", "billing", "paid").stdout == "job 1\n"

    create(bus, "new", 1)
    member = spawn_member(bus, "uncommitted", "new")
    assert "topic new, which group uncommitted" in bus.busctl("queue", "delete", "new").stderr
    assert member.stop() == 0, member.tail()


def test_copies_largest_job(bus):
    """The letter of a job of the largest size has its copy."""
    bus.busctl("queue", "create", "large", "-c", "max.message.bytes=5000")
    produce(bus, "large", [(None, b"x" * 4900, [])])
    with connection.Client(bus.socket) as client:
        packed = batches.build([(int(time.time() * 1000), None, b"y" * 50000, [])], batches.GZIP)
        assert fixture.produce(client, "large", packed, acks=-1)["ErrorCode"] == 0
    reject_all(bus, "large", 2)
    assert [job[1] for job in read(bus, "large.dead")] == [b"x" * 4900, b"y" * 50000]


def test_work_prints_warnings(bus):
    """busctl work says why it waits."""
    work = bus.spawn([BUSCTL, "--socket", bus.socket, "work", "--print", "misspelt"], "work")
    work.wait_for_line("topic misspelt does not exist")
    work.kill()


def test_protects_letters(bus):
    """queue create protects the dead letters like the jobs."""
    settings = {"access.read": "self", "access.write": "self", "max.message.bytes": "3000000"}
    bus.busctl("topic", "create", "private", *(f"-c{n}={v}" for n, v in settings.items()))
    bus.busctl("queue", "create", "private")
    settings = {"access.parent": "private", "max.message.bytes": "3000000"}
    resource = {"ResourceType": 2, "ResourceName": "private.dead", "ConfigurationKeys": [*settings]}
    with connection.Client(bus.socket) as client:
        (result,) = client.call("DescribeConfigs", 4, Resources=[resource])["Results"]
    assert {row["Name"]: row["Value"] for row in result["Configs"]} == settings, result


def test_bounds_memory(bus):
    """A job with very many headers takes little memory."""

    def peak_bytes():
        with open(f"/proc/{bus.busd.pid}/status") as status:
            return int(status.read().split("VmHWM:")[1].split()[0]) << 10

    count = 1 << 19  # the most that busd accepts
    record = b"\0\0\0\1\1" + batches.varint(count) + bytes(2 * count)
    body = batches.PACK[batches.GZIP](batches.varint(len(record)) + record)
    bus.busctl("queue", "create", "headers")
    with connection.Client(bus.socket) as client:
        job = batches.seal({"Attributes": batches.GZIP}, body)
        assert fixture.produce(client, "headers", job)["ErrorCode"] == 0
    before = peak_bytes()
    with worker(bus, "headers") as w:
        assert share.rows(w.fetch())[0]["AcquiredRecords"] and w.ack(batch(0, 0, REJECT)) == 0
    wait_letters(bus, "headers", 1)
    assert peak_bytes() - before < 24 * count, (before, peak_bytes())
    expect_failure(bus.busctl("queue", "retry", "headers", check=False), 1, "max.message.bytes")


@pytest.mark.step
def test_resets_and_deletes(bus):
    """queue reset delivers the jobs again, and queue delete removes the queue's own topics."""
    create(bus, "old", 5)
    reject_all(bus, "old", 5)
    bus.busctl("queue", "reset", "old", "--to", 1, "--execute")
    with worker(bus, "old") as w:
        assert [(offset, count) for offset, _, count in w.take(2)] == [(1, 1), (2, 1)]
    done = bus.busctl("queue", "delete", "old", "thumbs")
    deleted = re.findall(r"^topic (.*): deleted$", done.stdout, re.M)
    assert deleted == ["old", "old.dead", "thumbs.dead"], done
    assert all(row["source"] != "group" for row in bus.json("config", "list", "-g", "thumbs"))

    bus.busctl("queue", "create", "wide", "-t", "uploads")
    done = bus.busctl("group", "delete-offsets", "wide", "uploads:0", check=False)
    expect_failure(done, 1, "whole topics")
    bus.busctl("group", "delete-offsets", "wide", "uploads")
    assert describe(bus, "wide")["partitions"] == []


def test_deletes_many_queues():
    """A topic stays only for a queue that remains, and the requests grow no faster than the job."""
    names = [f"q{i}" for i in range(12)]
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, **SETTINGS}) as bus:
        bus.start()
        for name in names:
            bus.busctl("queue", "create", name)
        bus.busctl("queue", "create", "goes", "-t", "q1")
        bus.busctl("queue", "create", "stays", "-t", "q2")

        done = bus.busctl("queue", "delete", "goes", *names)
        assert re.findall(r"keeping topic (\S+), which queue (\S+)", done.stderr) == [
            ("q2", "stays")
        ]
        assert "topic q1: deleted" in done.stdout, done

        text = web.get(bus, "/metrics").body.decode()
        pattern = r'^shmbus_request_duration_seconds_count.*"DescribeShareGroupOffsets".* (\d+)$'
        assert int(re.search(pattern, text, re.M)[1]) < 6 * len(names)
        assert bus.stop() == 0


def test_resets_under_open_sessions(bus):
    """A session that outlasts a reset gets the jobs again.

    A worker that hangs loses its membership, but keeps its session. No new job follows."""
    commands = {
        "hung1": ("queue", "reset", "hung1", "--to", "beginning", "--execute"),
        "hung2": ("group", "delete-offsets", "hung2", "hung2"),
    }
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(connection.Client(bus.socket))
        workers = []
        for name, command in commands.items():
            create(bus, name, 1, "-cshare.auto.offset.reset=earliest")
            w = stack.enter_context(worker(bus, name))
            assert len(w.take()) == 1 and w.ack(batch(0, 0, ACCEPT)) == 0
            assert share.heartbeat(client, name, "m", share.CLOSE)["ErrorCode"] == 0
            bus.busctl(*command)
            assert share.heartbeat(client, name, "m", topics=[name])["ErrorCode"] == 0
            workers.append(w)
        for w in workers:
            assert [(offset, count) for offset, _, count in w.take()] == [(0, 1)]
            assert w.ack(batch(0, 0, ACCEPT)) == 0


def overflow(bus, topic):
    """Makes retention.bytes delete all present jobs."""
    end = bus.partitions(topic)[0]["end_offset"]
    bus.busctl("produce", topic, stdin=("x" * 400_000 + "\n") * 12)
    harness.until(lambda: bus.partitions(topic)[0]["start_offset"] >= end, "retention")


def test_reports_expired_jobs(bus):
    """Health reports deleted jobs, with and without a worker."""
    create(bus, "lost", 3, "-cretention.bytes=2m", "-csegment.bytes=1m")
    overflow(bus, "lost")
    assert "lost in lost-0: no worker" in problem(bus, "unread_records_deleted")
    bus.busctl("queue", "reset", "lost", "--to", "end", "--execute")
    bus.wait_problem("unread_records_deleted", present=False)
    bus.busctl("produce", "lost", stdin="a\n")
    with worker(bus, "lost") as w:
        assert len(w.take()) == 1
        overflow(bus, "lost")
        assert problem(bus, "unread_records_deleted").endswith("lost in lost-0")


def test_reports_dropped_records(bus):
    """Health reports dropped records.

    A group of Kafka clients has no dead-letter topic."""
    bus.busctl("topic", "create", "kafka")
    bus.busctl("config", "set", "-g", "kafka", "share.auto.offset.reset=earliest")
    bus.busctl("produce", "kafka", stdin="a\n")
    with worker(bus, "kafka") as w:
        assert len(w.take()) == 1 and w.ack(batch(0, 0, REJECT)) == 0
    assert problem(bus, "queue_records_dropped").endswith("kafka in kafka-0")
    bus.busctl("health", "--acknowledge", check=False)
    bus.wait_problem("queue_records_dropped", present=False)


def test_counts_letters_once(bus):
    """A job counts once while its letter is written."""
    create(bus, "once", 5)
    with worker(bus, "once") as w:
        assert len(w.take(5)) == 5
        for offset in range(5):
            assert w.ack(batch(offset, offset, REJECT)) == 0
            assert describe(bus, "once")["dead"] == offset + 1


def test_reports_stopped_queues(bus):
    """Health reports unwritten letters, which need no worker."""
    create(bus, "stuck", 3, "-c", "share.partition.max.unfinished.records=2")
    bus.busctl("topic", "delete", "--yes", "stuck.dead")
    with worker(bus, "stuck") as w:
        assert len(w.take()) == 2 and w.ack(batch(0, 1, REJECT)) == 0
        assert "stuck.dead does not exist" in problem(bus, "dead_letters_unwritable")
        assert "stuck in stuck-0" in problem(bus, "queue_full")
        assert describe(bus, "stuck")["partitions"][0]["unwritten"] == 2
    bus.kill()
    bus.start()
    harness.until(lambda: "not exist" in problem(bus, "dead_letters_unwritable"), "the warning")
    bus.busctl("queue", "create", "stuck")
    wait_letters(bus, "stuck", 2)
    bus.wait_problem("dead_letters_unwritable", present=False)
    with worker(bus, "stuck") as w:
        assert [offset for offset, _, _ in w.take()] == [2]
        bus.wait_problem("queue_full", present=False)
        wait_counts(bus, "stuck", 0, 1, 0, 2)


def test_on_three_brokers():
    """The leader, the coordinator and busctl are on different brokers."""
    with cluster.Cluster(3, settings={**SETTINGS, "offsets.topic.num.partitions": 1}) as brokers:
        brokers.node(1).busctl("group", "reset", "first", "--to", "end", check=False)
        coordinator = brokers.leader("__consumer_offsets")
        leader, third = brokers.others(coordinator)
        create(leader, "far", 5, "-r", 1)
        with worker(leader, "far", coordinator) as w:
            assert len(w.take(3)) == 3 and w.ack(batch(0, 0, REJECT)) == 0
            wait_letters(third, "far", 1)
            queue = describe(third, "far")
            assert counts(queue) == (2, 2, 0, 1) and queue["oldest_ms"] is not None, queue
            harness.until(lambda: metrics(coordinator, "far")[0] == (2, 2, 0, 0), "the metrics")
        third.busctl("queue", "retry", "far")
        wait_counts(third, "far", 5, 0, 0, 0)
        leader.kill()
        brokers.wait_fenced(leader)
        assert counts(describe(third, "far")) == (None,) * 4
        harness.until(lambda: metrics(coordinator, "far")[1] is None, "the metrics to end")


@pytest.mark.parametrize("count", [1, 3])
def test_retains_unfinished_jobs(count):
    """In a cluster of {count}, retention by age deletes only finished jobs."""

    def start_of(topic):
        return bus.partitions(topic)[0]["start_offset"]

    def await_retention():
        for _ in range(2):
            bus.busctl("produce", "ttl", stdin="a\n")
            end = bus.partitions("ttl")[0]["end_offset"]
            harness.until(lambda: start_of("ttl") == end, "a retention check")

    with cluster.Cluster(count, settings={"log.retention.check.interval.ms": 100}) as brokers:
        bus = brokers.node(1)
        create(bus, "ttl", 1, "-cretention.ms=1", "-cshare.retain.unfinished=false")
        create(bus, "kept", 2, "-cretention.ms=1")
        bus.busctl("queue", "create", "second", "-t", "kept")
        await_retention()
        leader = brokers.leader("kept")
        leader.kill()
        leader.start()
        assert bus.busctl("work", "--print", "-c", 2, "kept").stdout == "job 0\njob 1\n"
        await_retention()
        assert start_of("kept") == 0
        if count == 1:
            bus.wait_problem("queue_workers", text="beyond retention.ms")
            bus.wait_problem("queue_workers", text="second in")
        bus.busctl("queue", "delete", "second")
        harness.until(lambda: start_of("kept") == 2, "the deletion of the finished jobs")
        bus.busctl("topic", "alter", "kept", "-cretention.ms=1h")
        bus.busctl("produce", "kept", stdin="a\n")
        bus.busctl("work", "--print", "-c", 1, "-t", "kept", "late")
        if count == 1:
            assert "late in kept-0" in problem(bus, "unread_records_deleted")


@pytest.mark.parametrize("count", [1, 3])
def test_frees_finished_jobs(count):
    """In a cluster of {count}, a full disk loses only finished jobs."""

    def submit(topic, jobs):
        bus.busctl("produce", topic, stdin=("x" * 400_000 + "\n") * jobs)

    def start_of(topic):
        return bus.partitions(topic)[0]["start_offset"]

    with cluster.Cluster(count, settings={"data.max.bytes": 48 << 20}) as brokers:
        bus = brokers.node(1)
        others = {
            "plain": (),
            "consumed": (),
            "shared": (),
            "history": ("-cretention.ms=1d",),
            "uncopied": ("-cerrors.deadletterqueue.copy.record.enable=false",),
            "stream": ("-t", "stream"),
        }
        for topic, options in others.items():
            name = "other" if topic == "stream" else topic
            bus.busctl("queue", "create", name, "-csegment.bytes=1m", *options)
            submit(topic, 6)
            bus.busctl("work", "--print", "-c", 6, "-t", topic, name)
        bus.busctl("consume", "--group", "slow", "-c", 1, "consumed")
        bus.busctl("queue", "create", "idle", "-t", "shared", "-cshare.retain.unfinished=false")
        bus.busctl("queue", "create", "jobs")
        for _ in range(7):  # with the others, more than the capacity
            submit("jobs", 14)
            bus.busctl("work", "--print", "-c", 14, "jobs")
        assert start_of("jobs") > 0
        # The busy queue may have ended each shortage before busd came to the idle one.
        bus.busctl("topic", "create", "ballast")
        while count == 1 and start_of("plain") == 0:
            submit("ballast", 1)  # fails once no space can be freed
        bus.wait_problem("unread_records_deleted", present=False, text="deleted unfinished")
        starts = {topic: start_of(topic) for topic in others if topic != "plain"}
        assert starts.pop("consumed") <= 1 and not any(starts.values()), starts


def test_added_partitions():
    """The jobs in added partitions are counted before a worker has run."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "grown", 1, "-p", 1)
        bus.busctl("topic", "alter", "grown", "-p", 3, "-c", "retention.ms=1h")
        with connection.Client(bus.socket) as client:
            old = batches.build([(int(time.time() * 1000) - 2 * HOUR_MS, None, b"old", [])])
            assert fixture.produce(client, "grown", old, partition=2, acks=-1)["ErrorCode"] == 0

        wait_counts(bus, "grown", 2, 0, 0, 0)
        bus.wait_problem("queue_workers", text="grown-2")
