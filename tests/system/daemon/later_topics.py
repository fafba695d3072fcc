# SPDX-License-Identifier: Apache-2.0
"""Tests how jobs are scheduled, and the rules for the topics TOPIC.later in which they wait."""

import datetime
import sys
import time

import harness
import pytest
from harness import expect_failure

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share  # noqa: E402

UNKNOWN_TOPIC, TOO_LARGE, INVALID_TOPIC, TOPIC_DENIED, INVALID_RECORD = 3, 10, 17, 29, 87
HOUR_MS = 3600 * 1000
FAR = 4102444800000  # the year 2100

# None of these defaults may apply to a later topic.
HOSTILE_DEFAULTS = {
    "num.partitions": 3,
    "log.flush.on.ack": "false",
    "log.cleaner.delete.retention.ms": 0,
    "auto.create.topics.enable": "false",
}


@pytest.fixture(scope="module")
def bus():
    settings = {**harness.SMALL_SEGMENTS, **HOSTILE_DEFAULTS, "listeners": "127.0.0.1:0"}
    with harness.Bus(settings=settings) as shared:
        shared.start()
        yield shared
        assert shared.stop() == 0


@pytest.fixture
def kafka(bus):
    with connection.Client(bus.kafka()[0]) as client:
        yield client


def schedule(bus, topic, values, *options):
    """Returns the ids of the jobs."""
    options = options or ("--at", FAR)
    return bus.busctl("produce", *options, topic, stdin=values).stdout.splitlines()


def waiting(bus, topic):
    return [(row["key"], row["value"]) for row in bus.json("consume", "-e", f"{topic}.later")]


def exists(bus, topic):
    return bus.busctl("topic", "describe", topic, check=False).returncode == 0


def look_up(client, topic, creates=True):
    request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": creates}
    (row,) = client.call("Metadata", 12, **request)["Topics"]
    return row


def send(client, topic, key, value=b"job", codec=batches.NONE):
    records = batches.build([(fixture.NOW, key, value, ())], codec)
    return fixture.produce(client, f"{topic}.later", records)


def due_ms(job_id):
    return int(job_id.split("/")[0])


def test_created_on_first_use(bus, kafka):
    """A later topic is created by the first producer, and only for an existing parent."""
    bus.busctl("queue", "create", "first")
    assert look_up(kafka, "first.later", creates=False)["ErrorCode"] == UNKNOWN_TOPIC
    assert not exists(bus, "first.later")

    row = look_up(kafka, "first.later")
    assert (row["ErrorCode"], row["IsInternal"], len(row["Partitions"])) == (0, True, 1)
    settings = {r["name"]: r["value"] for r in bus.json("config", "list", "-t", "first.later")}
    expected = {"cleanup.policy": "compact", "flush.on.ack": "true", "access.parent": "first"}
    fixture.expect_fields(settings, {**expected, "delete.retention.ms": "3600000"})

    assert look_up(kafka, "absent.later")["ErrorCode"] == UNKNOWN_TOPIC
    bus.busd.wait_for_line("topic absent does not exist")
    for name in "first.later.later", "__consumer_offsets.later", ".later":
        assert look_up(kafka, name)["ErrorCode"] == INVALID_TOPIC, name

    done = bus.busctl("produce", "--delay", "1h", "absent", stdin="job\n", check=False)
    expect_failure(done, 1, "topic absent does not exist")
    done = bus.busctl("topic", "create", "absent.later", check=False)
    expect_failure(done, 1, "reserved for the scheduled jobs of topic absent")


def test_request_creates_no_other_topic(bus, kafka):
    """The creation of a later topic does not enable that of the other topics in the request."""
    bus.busctl("topic", "create", "both")
    topics = [{"Name": "both.later"}, {"Name": "misspelt"}]
    rows = kafka.call("Metadata", 12, Topics=topics, AllowAutoTopicCreation=True)["Topics"]
    assert [row["ErrorCode"] for row in rows] == [0, UNKNOWN_TOPIC]


def test_long_name(bus):
    """A topic whose name leaves no room for the suffix gets a clear error."""
    bus.busctl("topic", "create", "x" * 243, "y" * 244, "-p", 1)
    assert len(schedule(bus, "x" * 243, "job\n")) == 1
    done = bus.busctl("produce", "--delay", "1h", "y" * 244, stdin="job\n", check=False)
    expect_failure(done, 2, "at most 243 bytes")
    bus.busctl("topic", "delete", "x" * 243, "y" * 244)


def test_fixed(bus, kafka):
    """No request changes a later topic so that it would lose jobs, or hand them out early."""
    bus.busctl("topic", "create", "fixed")
    for option in ("-p", 2), ("-c", "cleanup.policy=delete"), ("-c", "storage.type=memory"):
        done = bus.busctl("topic", "create", "fixed.later", *option, check=False)
        expect_failure(done, 1, "holds scheduled jobs")

    ids = schedule(bus, "fixed", "job\n")
    for setting in "cleanup.policy=compact,delete", "retention.ms=1", "access.parent=first":
        done = bus.busctl("config", "set", "-t", "fixed.later", setting, check=False)
        expect_failure(done, 1, "has fixed settings")
    done = bus.busctl("topic", "alter", "fixed.later", "-p", 2, check=False)
    expect_failure(done, 1, "exactly one partition")
    done = bus.busctl("topic", "delete-records", "fixed.later", "--before", "end", check=False)
    assert done.returncode == 1

    bus.busctl("config", "unset", "-t", "fixed.later", "cleanup.policy")
    bus.busctl("config", "set", "-t", "fixed.later", "min.insync.replicas=1")
    rows = bus.json("config", "list", "-t", "fixed.later")
    assert [row["value"] for row in rows if row["name"] == "cleanup.policy"] == ["compact"]

    assert share.heartbeat(kafka, "early", "m", topics=["fixed.later"])["ErrorCode"] == TOPIC_DENIED
    assert waiting(bus, "fixed") == [(ids[0], "job")]


def test_invalid_ids(bus, kafka):
    """busd rejects a key that is no id, or whose time is impossible, and says why."""
    bus.busctl("topic", "create", "keys")
    look_up(kafka, "keys.later")
    reasons = {
        None: "UNIX_MILLISECONDS/NAME",
        b"": "UNIX_MILLISECONDS/NAME",
        b"anna": "UNIX_MILLISECONDS/NAME",
        b"%d" % FAR: "UNIX_MILLISECONDS/NAME",
        b"-1/a": "UNIX_MILLISECONDS/NAME",
        b"%d.5/a" % FAR: "UNIX_MILLISECONDS/NAME",
        b"0%d/a" % FAR: "leading zeros",
        b"%d/a" % (FAR // 1000): "in seconds",
        b"0/a": "decades ago",
        b"3600000/a": "a delay",
        b"202703010800/a": "decades ago",
        b"%d/a" % (FAR * 1000): "year 10000",
        b"9" * 30 + b"/a": "year 10000",
        b"%d/" % FAR: "1 to 200 bytes",
        b"%d/" % FAR + b"a" * 201: "1 to 200 bytes",
        b"%d/a\0b" % FAR: "control characters",
    }
    for key, reason in reasons.items():
        row = send(kafka, "keys", key)
        assert row["ErrorCode"] == INVALID_RECORD and reason in row["ErrorMessage"], (key, row)
    assert send(kafka, "keys", b"anna", None)["ErrorCode"] == INVALID_RECORD

    # libbus rejects only the bad record, and not the others of its batch.
    lines = f"{FAR}/{'a' * 200}:1\n{FAR}/b/c d:2\nanna:3\n"
    done = bus.busctl("produce", "-k", ":", "keys.later", stdin=lines, check=False)
    expect_failure(done, 1, "record 3", "UNIX_MILLISECONDS/NAME")
    assert [value for _, value in waiting(bus, "keys")] == ["1", "2"]


def test_size_limit_of_parent(bus, kafka):
    """A job must fit the present max.message.bytes of its topic, without compression."""
    key, value = b"%d/a" % FAR, b"x" * (2 << 20)
    bus.busctl("topic", "create", "sized", "-c", "segment.bytes=8m", "-c", "max.message.bytes=999")
    assert len(schedule(bus, "sized", ("x" * 800 + "\n") * 3)) == 3
    assert send(kafka, "sized", key, value[:1000])["ErrorCode"] == TOO_LARGE
    assert send(kafka, "sized", key, value[:1000], batches.GZIP)["ErrorCode"] == TOO_LARGE

    bus.busctl("config", "set", "-t", "sized", "max.message.bytes=3m")
    assert send(kafka, "sized", key, value)["ErrorCode"] == 0
    assert len(schedule(bus, "sized", value.decode())) == 1


@pytest.mark.parametrize("how", ["topic", "queue", "id"])
def test_deleted_with_parent(bus, kafka, how):
    """A new topic does not get the scheduled jobs of a deleted one with its name."""
    name = f"again-{how}"
    bus.busctl("queue", "create", name, "-c", "access.write=*,self")
    schedule(bus, name, "old\n")

    if how == "id":
        topics = [{"Name": None, "TopicId": look_up(kafka, name)["TopicId"]}]
        (row,) = kafka.call("DeleteTopics", 6, Topics=topics, TimeoutMs=30000)["Responses"]
        assert (row["ErrorCode"], row["Name"]) == (0, name)
    else:
        bus.busctl(how, "delete", name)
    assert not exists(bus, name) and not exists(bus, f"{name}.later")

    bus.busctl("topic", "create", name)
    (job_id,) = schedule(bus, name, "new\n")
    assert waiting(bus, name) == [(job_id, "new")]


def test_kept_with_topic(bus):
    """`queue reset`, and `queue delete` if it keeps the topic, say how many jobs remain."""
    bus.busctl("queue", "create", "purged", "-t", "kept")
    reset = "queue", "reset", "purged", "--to", "end", "--execute"
    assert "scheduled" not in bus.busctl(*reset).stderr

    schedule(bus, "kept", "a\nb\n")
    harness.until(lambda: bus.json("queue", "describe", "purged")[0]["scheduled"] == 2, "2 jobs")
    for command in reset, ("queue", "delete", "purged"):
        notes = bus.busctl(*command).stderr
        assert notes.count("keeps 2 scheduled jobs") == 1 and "topic delete kept.later" in notes
    assert len(waiting(bus, "kept")) == 2


def test_patterns(bus, kafka):
    """No pattern selects a later topic."""
    bus.busctl("topic", "create", "match")
    bus.busctl("produce", "match", stdin="now\n")
    schedule(bus, "match", "later\n")

    assert bus.busctl("consume", "-e", "^match").stdout == "now\n"
    assert bus.busctl("consume", "-e", "-G", "matcher", "^match").stdout == "now\n"
    (group,) = bus.json("group", "describe", "matcher")
    assert {row["topic"] for row in group["partitions"]} == {"match"}

    recording = bus.directory / "match.mcap"
    bus.busctl("export", "-O", recording, "^match")
    assert b"match" in recording.read_bytes() and b"match.later" not in recording.read_bytes()

    # Kafka's clients match their patterns against this list.
    listed = {row["Name"] for row in kafka.call("Metadata", 12, Topics=None)["Topics"]}
    assert "match" in listed and "match.later" not in listed


def test_produce(bus):
    """`produce --delay` and `--at` print the id of each job, which has its time."""
    bus.busctl("topic", "create", "cli")
    before = int(time.time() * 1000)
    ids = schedule(bus, "cli", "a\nb\n", "--delay", "1h", "-H", "kind=mail")
    assert all(before + HOUR_MS <= due_ms(i) <= time.time() * 1000 + HOUR_MS for i in ids)
    rows = bus.json("consume", "-e", "cli.later")
    assert [row["key"] for row in rows] == ids and len(set(ids)) == 2
    assert rows[1]["headers"] == [{"key": "kind", "value": "mail"}]

    named = "--at", "2100-01-01T00:00:00Z", "--name", "daily"
    assert bus.json("produce", *named, "cli", stdin="c\n") == [{"id": f"{FAR}/daily"}]

    # Other commands take a time of day to be in the past.
    passed = datetime.datetime.now() - datetime.timedelta(hours=2)
    (job_id,) = schedule(bus, "cli", "d\n", "--at", passed.strftime("%H:%M"))
    assert 20 * HOUR_MS < due_ms(job_id) - before < 24 * HOUR_MS

    done = bus.busctl("produce", *named, "cli", stdin="e\nf\n", check=False)
    expect_failure(done, 1, "record 2", "only one job")
    line = '{"key": "k", "value": "g"}\n'
    done = bus.busctl("produce", "-J", "--delay", "1h", "cli", stdin=line, check=False)
    expect_failure(done, 1, "no key")

    mistakes = {
        "--delay 60": "expected 500ms",
        "--delay 3M": "minutes, not months",
        "--delay -1h": "--delay",
        "--at 0800": "decades ago",
        "--at 3600": "use --delay",
        "--at 20270301": "2027-03-01",
        "--at soon": "invalid time",
        f"--at {FAR}00": "year 10000",
        "--at now --delay 1h": "mutually exclusive",
        "--at now -k :": "its id",
        "--name daily": "needs --at or --delay",
    }
    for options, words in mistakes.items():
        done = bus.busctl("produce", *options.split(), "cli", stdin="h\n", check=False)
        expect_failure(done, 2, words)


@pytest.mark.needs("kcat")
def test_kcat(bus):
    """Any Kafka producer can be the first to schedule a job, and can cancel it."""
    bus.busctl("queue", "create", "kcat")
    kcat = "kcat", "-b", "%s:%d" % bus.kafka()[0], "-P", "-t", "kcat.later"
    assert bus.run(*kcat, "-k", f"{FAR}/a", stdin="job\n").returncode == 0
    assert bus.run(*kcat, "-K", ":", "-Z", stdin=f"{FAR}/a:\n").returncode == 0
    assert waiting(bus, "kcat") == [(f"{FAR}/a", "job"), (f"{FAR}/a", None)]


def test_backup():
    """A backup copies the scheduled jobs before their topic, and a restore has them."""
    with harness.Bus() as old, harness.Bus() as new:
        old.start()
        old.busctl("queue", "create", "mail")
        old.busctl("produce", "mail", stdin="now\n")
        (job_id,) = schedule(old, "mail", "later\n")

        backup = old.directory / "backup"
        old.busctl("backup", backup)
        manifest = (backup / "manifest").read_text()
        assert manifest.rindex("topics/mail.later-0/") < manifest.index("topics/mail-0/")

        new.busctl("restore", backup, new.data)
        new.start()
        assert waiting(new, "mail") == [(job_id, "later")]
        new.busctl("topic", "delete", "mail")
        assert not exists(new, "mail.later")
