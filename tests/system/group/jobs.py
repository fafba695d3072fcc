# SPDX-License-Identifier: Apache-2.0
"""Tests `queue jobs` and `queue cancel`, and the reasons that workers give for failures."""

import contextlib
import json
import sys
import time

import cluster
import harness
import pytest
import wire_member
from harness import expect_failure

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share, txn  # noqa: E402
from wire_client.share import ACCEPT, REJECT, RELEASE, batch  # noqa: E402

BUSCTL = harness.BUILD / "tools/busctl/busctl"
HOUR_MS = 3600 * 1000
EXHAUSTED = "the record has reached the delivery limit"
DIED = "the worker died or disconnected without an answer"
EXPIRED = "the lock expired before the worker answered"
BIDI = "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"
SETTINGS = {
    **wire_member.SETTINGS,
    "group.share.record.lock.duration.ms": HOUR_MS,
    "group.share.session.timeout.ms": HOUR_MS,
}


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared
        assert shared.stop() == 0


def create(bus, name, count, *settings, options=()):
    own = [word for each in ("share.retry.backoff.ms=0", *settings) for word in ("-c", each)]
    bus.busctl("queue", "create", name, *own, *options)
    bus.busctl("produce", "-p", 0, name, stdin="".join(f"job {i}\n" for i in range(count)))


@contextlib.contextmanager
def worker(bus, name, coordinator=None, topic=None):
    with connection.Client((coordinator or bus).socket) as client:
        joined = share.heartbeat(client, name, "m", topics=[topic or name])
        (assigned,) = joined["Assignment"]["TopicPartitions"]
        with share.Worker(connection.Client(bus.socket), name, assigned["TopicId"]) as session:
            session.member = "m"
            yield session
        assert share.heartbeat(client, name, "m", share.CLOSE)["ErrorCode"] == 0


def take(session, count):
    return [offset for offset, _, _ in session.take(count)]


def fail(offset, reason, delay_ms=0):
    return batch(offset, offset, RELEASE, DelayMs=delay_ms, Reason=reason)


def jobs(bus, name, *options):
    fields = "id", "state", "attempts", "reason", "value"
    return [tuple(map(row.get, fields)) for row in bus.json("queue", "jobs", name, *options)]


def ids(bus, name, *options):
    return [job[0] for job in jobs(bus, name, *options)]


def cancel(bus, name, *job_ids):
    return bus.busctl("queue", "cancel", name, *job_ids, check=False)


def letter_messages(bus, name, count):
    letters = bus.json("consume", "-c", count, f"{name}.dead")
    return [letter["headers"][5]["value"] for letter in letters]


def write_later(bus, name, records):
    """Writes (id, value) to the later topic."""
    now = int(time.time() * 1000)
    with connection.Client(bus.socket) as client:
        for i in range(0, len(records), 10000):
            built = batches.build([(now, k.encode(), v, []) for k, v in records[i : i + 10000]])
            assert fixture.produce(client, f"{name}.later", built, acks=-1)["ErrorCode"] == 0


def test_lists_states(bus):
    """Running, delayed and dead jobs have their attempts, worker, last error and value."""
    create(bus, "mail", 5)
    with worker(bus, "mail") as w:
        assert take(w, 4) == [0, 1, 2, 3]
        rejection = batch(2, 2, REJECT, Reason="no address")
        assert w.ack(fail(0, "busy"), fail(1, "down", HOUR_MS), rejection, batch(3, 3, ACCEPT)) == 0
        assert take(w, 1) == [0]

        running = "0:0", "running", 2, "busy", "job 0"
        delayed = "0:1", "delayed", 1, "down", "job 1"
        dead = "0:2", "dead", 1, "no address", "job 2"
        assert jobs(bus, "mail") == [running, delayed, dead]
        assert jobs(bus, "mail", "--state", "dead", "--state", "running") == [running, dead]

        rows = bus.json("queue", "jobs", "mail")
        (member,) = bus.json("group", "describe", "-m", "mail")[0]["members"]
        assert [row["worker"] for row in rows] == [member["client"], None, None]
        assert HOUR_MS / 2 < rows[1]["due_ms"] - time.time() * 1000 <= HOUR_MS
        table = bus.busctl("queue", "jobs", "mail").stdout.splitlines()
        assert table[0].split() == "ID STATE ATTEMPTS NEXT WORKER LAST ERROR VALUE".split()
        assert w.ack(fail(0, "full")) == 0

    # The reasons outlast the last worker, and the jobs outlast the broker.
    assert jobs(bus, "mail") == [delayed, ("0:0", "waiting", 2, "full", "job 0"), dead]
    bus.kill()
    bus.start()
    forgotten = [("0:1", "delayed", 1, None, "job 1"), ("0:0", "waiting", 2, None, "job 0")]
    assert jobs(bus, "mail") == [*forgotten, dead]


def test_reset_empties_list(bus):
    """After a reset, the list has none of the jobs that the leader still remembers."""
    create(bus, "purged", 1)
    with worker(bus, "purged") as w:
        assert take(w, 1) == [0] and w.ack(fail(0, "down", HOUR_MS)) == 0
    assert ids(bus, "purged") == ["0:0"]

    bus.busctl("queue", "reset", "purged", "--to", "end", "--execute")
    assert ids(bus, "purged") == []
    expect_failure(cancel(bus, "purged", "0:0"), 1, "the job is finished")


def test_letter_has_last_reason(bus):
    """A dead letter has the reason of the last attempt, and never that of an earlier one."""
    create(bus, "twice", 3, "share.delivery.count.limit=2")
    with worker(bus, "twice") as w:
        assert take(w, 3) == [0, 1, 2]
        assert w.ack(*(fail(offset, "first") for offset in range(3))) == 0
        for last in fail(0, "second"), fail(1, None), batch(2, 2, REJECT):
            assert take(w, 1) == [last["FirstOffset"]] and w.ack(last) == 0

    expected = [f"{EXHAUSTED}: second", EXHAUSTED, "the record was rejected"]
    assert letter_messages(bus, "twice", 3) == expected


def test_no_answer(bus):
    """If an attempt ends without an answer, the list and the dead letter say how."""
    create(bus, "crash", 1, "share.delivery.count.limit=2")
    with worker(bus, "crash") as w:
        assert take(w, 1) == [0]
    expected = [("0:0", "waiting", 1, DIED, "job 0")]
    harness.until(lambda: jobs(bus, "crash") == expected, "the end of the first attempt")
    with worker(bus, "crash") as w:
        assert take(w, 1) == [0]
    assert letter_messages(bus, "crash", 1) == [f"{EXHAUSTED}: {DIED}"]
    assert jobs(bus, "crash") == [("0:0", "dead", 2, DIED, "job 0")]

    create(bus, "hang", 1, "share.delivery.count.limit=1", "share.record.lock.duration.ms=100")
    with worker(bus, "hang") as w:
        assert take(w, 1) == [0]
        assert letter_messages(bus, "hang", 1) == [f"{EXHAUSTED}: {EXPIRED}"]


def test_agrees_with_counts(bus):
    """A failed job whose delay has ended is waiting, in the list as in the counts."""
    create(bus, "idle", 4)
    with worker(bus, "idle") as w:
        assert take(w, 3) == [0, 1, 2]
        assert w.ack(fail(0, "brief", 1), fail(1, "long", HOUR_MS), batch(2, 2, ACCEPT)) == 0

    def counts():
        (row,) = (row for row in bus.json("queue", "list") if row["queue"] == "idle")
        return row["delayed"], row["waiting"]

    harness.until(lambda: counts() == (1, 2), "the end of the short delay")
    failed = [("0:1", "delayed", 1, "long", "job 1"), ("0:0", "waiting", 1, "brief", "job 0")]
    assert jobs(bus, "idle") == failed
    listed = jobs(bus, "idle", "--state", "delayed", "--state", "waiting")
    assert listed == [*failed, ("0:3", "waiting", 0, None, "job 3")]


def test_lists_backlog(bus):
    """Waiting jobs are listed across pages and cancelled ones, and in a partition that is new."""
    create(bus, "backlog", 1200)
    assert cancel(bus, "backlog", "0:1", "0:1100").returncode == 0
    bus.busctl("topic", "alter", "backlog", "-p", 3)
    bus.busctl("produce", "-p", 2, "backlog", stdin="new\n")

    expected = [f"0:{i}" for i in range(1200) if i not in (1, 1100)] + ["2:0"]
    assert ids(bus, "backlog", "--state", "waiting", "--limit", 5000) == expected
    assert ids(bus, "backlog", "--state", "waiting") == expected[:100]
    assert ids(bus, "backlog") == []


def test_untrusted_texts(bus):
    """Reasons are cut between characters, and neither they nor values control the terminal."""
    create(bus, "evil", 2)
    bus.busctl("produce", "evil", stdin="\x1b[2J" + "v" * 2000 + "\n")
    with worker(bus, "evil") as w:
        assert take(w, 3) == [0, 1, 2]
        reasons = "a\x1b[31m\nb\x9bc", "é" * 200, f"x{BIDI}y"
        assert w.ack(*(fail(i, reason, HOUR_MS) for i, reason in enumerate(reasons))) == 0

    # A writer of the dead-letter topic can forge a letter, which busd has not cleaned.
    forged = f"\x1b]0;x\a{BIDI}"
    fields = {"topic": "evil", "partition": 0, "offset": 9, "group": "evil", "delivery.count": 1}
    headers = [f"-H__dlq.errors.{k}={v}" for k, v in {**fields, "message": forged}.items()]
    bus.busctl("produce", "evil.dead", stdin="not a letter\n")
    bus.busctl("produce", *headers, "evil.dead", stdin="forged\n")

    rows = bus.json("queue", "jobs", "evil")
    cleaned = ["a [31m b c", "é" * 127, f"x{' ' * len(BIDI)}y"]
    assert [row["reason"] for row in rows] == [*cleaned, forged]
    assert (len(rows[2]["value"]), rows[2]["full_value_size"]) == (1024, 2004)
    for options in (), ("--json",):
        lines = bus.busctl("queue", "jobs", "evil", *options).stdout.split("\n")
        assert all(line.isprintable() for line in lines), lines


def test_many_jobs(bus):
    """A list continues over pages and partitions, and only the newest 1000 reasons are kept."""
    create(bus, "many", 1100, options=("-p", 20))
    bus.busctl("produce", "-p", 19, "many", stdin="last\n")
    with worker(bus, "many") as w:
        assert len(take(w, 1100)) == 1100
        assert w.ack(*(fail(offset, f"error {offset}", HOUR_MS) for offset in range(1100))) == 0
    with worker(bus, "many") as w:
        w.partitions = (19,)
        assert take(w, 1) == [0] and w.ack(fail(0, "far", HOUR_MS), partition=19) == 0

    expected = [
        (f"0:{i}", "delayed", 1, f"error {i}" if i >= 100 else None, f"job {i}")
        for i in range(1100)
    ]
    assert jobs(bus, "many", "--limit", 5000) == [*expected, ("19:0", "delayed", 1, "far", "last")]
    done = bus.busctl("queue", "jobs", "many", "--json")
    assert len(done.stdout.splitlines()) == 100 and "more delayed jobs" in done.stderr, done


def test_cancels(bus):
    """Delayed and waiting jobs can be cancelled for good, and no others."""
    create(bus, "few", 6)
    with worker(bus, "few") as w:
        assert take(w, 3) == [0, 1, 2]
        assert w.ack(fail(1, "down"), batch(2, 2, ACCEPT)) == 0
        done = cancel(bus, "few", "0:1", "few:0:4")
        assert done.stdout == "job 0:1: cancelled\njob few:0:4: cancelled\n", done
        assert "has cancelled the job at offset 4 of few-0" in bus.busd.err()

        for job_id, why in {
            "0:0": "the job is running",
            "0:1": "the job is finished",
            "0:2": "the job is finished",
            "0:6": "end before offset 6: see 'queue jobs --state waiting'",
            f"0:{2**63 - 1}": "end before offset 6",
            "1:0": "partition",
            "other:0:0": "does not read topic other",
            "4102444800000/none": "no such job is scheduled",
            **dict.fromkeys(["7", "0:", "0:-1", "0:1x", f"0:{2**63}", f"{2**32}:3"], "invalid id"),
        }.items():
            expect_failure(cancel(bus, "few", job_id), 1, why)
        assert w.ack(batch(0, 0, ACCEPT)) == 0

    # Without a worker, and with a failure among several ids.
    expect_failure(cancel(bus, "few", "0:4", "0:5"), 1, "0:4")
    bus.kill()
    bus.start()
    bus.busctl("produce", "few", stdin="job 6\n")
    with worker(bus, "few") as w:
        assert take(w, 1) + take(w, 1) == [3, 6]


def test_cancels_within_limit(bus):
    """A job can be cancelled only while the queue can track the jobs before it."""
    create(bus, "long", 10, "share.partition.max.unfinished.records=4")
    expect_failure(cancel(bus, "long", "0:5"), 1, "share.partition.max.unfinished.records")
    assert cancel(bus, "long", "0:4").returncode == 0
    with worker(bus, "long") as w:
        assert take(w, 10) == [0, 1, 2, 3] and w.ack(batch(0, 3, ACCEPT)) == 0
        assert take(w, 10) == [5, 6, 7, 8]


def test_other_groups(bus):
    """Both commands say so if a name is not that of a queue."""
    bus.busctl("topic", "create", "events")
    bus.busctl("group", "reset", "plain", "events", "--to", "end", "--execute")
    for name, why in ("plain", "not a queue"), ("none", "queue none does not exist"):
        expect_failure(bus.busctl("queue", "jobs", name, check=False), 1, why)
        expect_failure(cancel(bus, name, "0:0"), 1, why)


def test_scheduled(bus):
    """Scheduled jobs are listed by time, even after more cancellations than one pass tracks."""
    create(bus, "soon", 0)
    bus.busctl("topic", "create", "--if-not-exists", "soon.later")
    due_ms = int(time.time() * 1000) + HOUR_MS
    keys = [f"{due_ms + i}/n" for i in range(33000)]
    write_later(bus, "soon", [(key, b"old") for key in reversed(keys)])
    assert ids(bus, "soon", "--limit", 2) == keys[:2]

    write_later(bus, "soon", [(key, b"new") for key in keys])
    write_later(bus, "soon", [(key, None) for key in keys[1:-2]])
    expected = [(key, "scheduled", 0, None, "new") for key in (keys[0], *keys[-2:])]
    assert jobs(bus, "soon") == expected

    assert cancel(bus, "soon", keys[-2]).returncode == 0
    expect_failure(cancel(bus, "soon", keys[-2]), 1, "no such job is scheduled")
    rows = bus.json("queue", "jobs", "soon")
    assert [row["due_ms"] for row in rows] == [due_ms, due_ms + len(keys) - 1]


def test_cancels_due_job(bus):
    """The id of a scheduled job cancels it, with any second copy, until a worker starts it."""
    create(bus, "due", 0)
    scheduled = [
        bus.busctl("produce", "--delay", "1ms", "--name", name, "due", stdin="x\n").stdout.strip()
        for name in ("running", "delayed", "waiting", "kept")
    ]
    running, delayed, waiting, _ = scheduled
    in_queue = ["0:0", "0:1", "0:2", "0:3"]
    harness.until(
        lambda: ids(bus, "due", "--state", "waiting", "--state", "scheduled") == in_queue,
        "the move",
    )
    bus.busctl("produce", "--key", waiting, "due", stdin="a second copy\n")

    assert cancel(bus, "due", waiting).stdout == f"job {waiting}: cancelled\n"
    expect_failure(cancel(bus, "due", waiting), 1, "no such job is scheduled or in the queue")
    with worker(bus, "due") as w:
        assert take(w, 2) + take(w, 10) == [0, 1, 3]
        assert w.ack(fail(1, "down", HOUR_MS)) == 0
        expect_failure(cancel(bus, "due", running), 1, "the job is running")
        assert cancel(bus, "due", delayed).returncode == 0
        assert ids(bus, "due") == ["0:0", "0:3"]


def send_in_transaction(producer, topic, key, value):
    """Sends the only record of a transaction, which stays open."""
    fields = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch, "BaseSequence": 0}
    record = fixture.NOW, key.encode(), value, []
    built = batches.build([record], Attributes=txn.TRANSACTIONAL, **fields)
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": built}]}]
    assert producer.request("Produce", Acks=-1, TimeoutMs=60000, TopicData=data) == 0


def test_scheduled_after_open_transaction(bus):
    """Scheduled jobs and cancellations after an open transaction count if they are committed."""
    create(bus, "tx", 0)
    bus.busctl("topic", "create", "--if-not-exists", "tx.later")
    early, undecided, aborted, committed, plain, large = (f"4102444800000/{i}" for i in range(6))
    write_later(bus, "tx", [(early, b"early")])

    with connection.Client(bus.socket) as client:
        slow, other = txn.start(client, "slow", txn.V2), txn.start(client, "other", txn.V2)
        send_in_transaction(slow, "tx.later", undecided, b"undecided")
        write_later(bus, "tx", [(plain, b"plain")])
        for key, value, end in [
            (aborted, b"aborted", other.abort),
            (committed, b"committed", other.commit),
            (plain, None, other.abort),
        ]:
            send_in_transaction(other, "tx.later", key, value)
            write_later(bus, "tx", [(large, bytes(700_000))])  # so that it takes several fetches
            assert end() == 0
        write_later(bus, "tx", [(large, None)])
        send_in_transaction(other, "tx.later", committed, None)

        assert [job[-1] for job in jobs(bus, "tx")] == ["early", "committed", "plain"]
        assert cancel(bus, "tx", early, committed, plain).returncode == 0
        assert ids(bus, "tx") == []
        for job_id in early, undecided, aborted, large:
            expect_failure(cancel(bus, "tx", job_id), 1, "no such job is scheduled")
        assert other.abort() == slow.commit() == 0

    harness.until(lambda: ids(bus, "tx") == [undecided], "the job of the transaction")


def test_waiting_after_open_transaction(bus):
    """A job in the queue after an open transaction is listed, and its cancellation waits."""
    create(bus, "held", 0, "share.isolation.level=read_committed")
    with connection.Client(bus.socket) as client:
        producer = txn.start(client, "holder", txn.V2)
        producer.send("held", "undecided")
        due = bus.busctl("produce", "--delay", "1ms", "held", stdin="due\n").stdout.strip()
        states = "--state", "waiting", "--state", "scheduled"
        harness.until(lambda: ids(bus, "held", *states) == ["0:1"], "the move")

        # The command gets to the second id while we list the effect of the first.
        first = bus.busctl("produce", "--delay", "1h", "held", stdin="x\n").stdout.strip()
        command = [BUSCTL, "--socket", bus.socket, "queue", "cancel", "held", first, due]
        patient = bus.spawn(command, "cancel")
        harness.until(lambda: ids(bus, "held") == [], "the first cancellation")
        assert jobs(bus, "held", *states) == [("0:1", "waiting", 0, None, "due")]
        assert producer.commit() == 0

    assert patient.wait() == 0, patient.tail()
    assert ids(bus, "held", *states) == ["0:0"]


def test_cancel_awaits_claims(bus):
    """After a restart, a job is not cancelled while its worker may still claim it."""
    create(bus, "claimed", 1)
    with connection.Client(bus.socket) as client:
        joined = share.heartbeat(client, "claimed", "m", topics=["claimed"])
        topic_id = joined["Assignment"]["TopicPartitions"][0]["TopicId"]
        first = share.Worker(client, "claimed", topic_id)
        (row,) = share.rows(first.fetch(MayClaim=True))
        bus.kill()
    bus.start()

    # The request times out long before the leader would stop waiting for the worker.
    bus.busctl("config", "set", "request.timeout.ms=500")
    done = cancel(bus, "claimed", "0:0")
    bus.busctl("config", "unset", "request.timeout.ms")
    expect_failure(done, 1, "the job may still run")

    with share.Worker(connection.Client(bus.socket), "claimed", topic_id) as second:
        second.member = first.member
        claim = {"Offset": 0, "DeliveryCount": 1, "LeaderEpoch": row.get("LeaderEpoch", 0)}
        partition = {"PartitionIndex": 0, "IsReturning": True, "Claims": [claim]}
        second.fetch(Topics=[{"TopicId": topic_id, "Partitions": [partition]}], MayClaim=True)
        expect_failure(cancel(bus, "claimed", "0:0"), 1, "the job is running")


def test_several_topics(bus):
    """If a queue reads several topics, each id begins with its topic."""
    create(bus, "both", 1)
    bus.busctl("topic", "create", "second")
    bus.busctl("group", "reset", "both", "second", "--to", "beginning", "--execute")
    due = bus.busctl("produce", "--delay", "1ms", "second", stdin="due\n").stdout.strip()
    with worker(bus, "both", topic="second") as w:
        harness.until(lambda: take(w, 1) == [0], "the job that is due")
        assert w.ack(fail(0, "down", HOUR_MS)) == 0
    harness.until(lambda: ids(bus, "both", "--state", "scheduled") == [], "the end of the move")
    later = bus.busctl("produce", "--delay", "1h", "second", stdin="later\n").stdout.strip()

    assert ids(bus, "both") == ["second:0:0", f"second:{later}"]
    assert ids(bus, "both", "--state", "waiting") == ["both:0:0"]
    expect_failure(cancel(bus, "both", "0:0"), 1, "begin the id with the topic")
    expect_failure(cancel(bus, "both", f"both:{due}"), 1, "no such job")
    assert cancel(bus, "both", "both:0:0", f"second:{due}", f"second:{later}").returncode == 0
    assert ids(bus, "both") == ids(bus, "both", "--state", "waiting") == []


@pytest.mark.root
def test_rights():
    """Only a reader of the topic sees its jobs, and only a worker cancels them."""

    def run(*arguments):
        command = bus.program("busctl"), "--socket", bus.socket, "queue", *arguments
        return bus.run(*command, preexec=harness.drop_root)

    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        create(bus, "pay", 1)
        with worker(bus, "pay") as w:
            assert take(w, 1) == [0] and w.ack(fail(0, "secret", HOUR_MS)) == 0

        bus.busctl("topic", "alter", "pay", "-c", "access.read=user:root", "-c", "access.write=*")
        for arguments in ("jobs", "pay"), ("cancel", "pay", "0:0"):
            done = run(*arguments)
            expect_failure(done, 1, "authorized")
            assert done.stdout == ""

        bus.busctl("topic", "alter", "pay", "-c", "access.read=*")
        bus.busctl("acl", "add", "*", "-g", "pay", "-o", "describe", "--exclusive")
        assert json.loads(run("jobs", "--json", "pay").stdout)["reason"] == "secret"
        expect_failure(run("cancel", "pay", "0:0"), 1, "not authorized to read group pay")

        bus.busctl("acl", "add", "*", "-g", "pay", "-o", "read", "--exclusive")
        assert run("cancel", "pay", "0:0").returncode == 0


def test_on_three_brokers():
    """The leader, the coordinator and busctl are on different brokers."""
    with cluster.Cluster(3, settings={**SETTINGS, "offsets.topic.num.partitions": 1}) as brokers:
        brokers.node(1).busctl("group", "reset", "first", "--to", "end", check=False)
        coordinator = brokers.leader("__consumer_offsets")
        leader, third = brokers.others(coordinator)
        create(leader, "far", 3, options=("-r", 1))
        with worker(leader, "far", coordinator) as w:
            assert take(w, 3) == [0, 1, 2]
            assert w.ack(fail(0, "down", HOUR_MS), fail(1, "down", HOUR_MS)) == 0
            assert cancel(third, "far", "0:0").returncode == 0
            running = "0:2", "running", 1, None, "job 2"
            assert jobs(third, "far") == [running, ("0:1", "delayed", 1, "down", "job 1")]
            assert w.ack(batch(2, 2, ACCEPT)) == 0

        # A list without the running jobs would look complete, so the command fails instead.
        leader.kill()
        expect_failure(third.busctl("queue", "jobs", "far", check=False), 1, "has no leader")
        leader.start()
        brokers.until(lambda: cancel(third, "far", "0:1").returncode == 0, "the cancellation")
        assert ids(third, "far") == []
