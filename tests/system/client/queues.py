# SPDX-License-Identifier: Apache-2.0
"""Workers of share groups on one broker and on three, with queues.c and with busctl."""

import collections
import contextlib
import itertools
import json
import os
import signal
import struct
import subprocess
import time

import cluster
import cluster_load
import harness
import pytest

PROGRAM = harness.BUILD / "tests/system/client/queues"
ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
OFFSETS = "__consumer_offsets"
PATIENT_MS = int(harness.TIMEOUT_S * 1000)
RESPONSE_WAIT_S = 0.4  # after which a leader responds even without having loaded the queue
FOREVER = "share.record.lock.duration.ms=86400000"  # so that only the tested event ends a lock
UNLIMITED = "max.poll.records=100000"  # for a worker that collects many jobs before it answers
Job = collections.namedtuple("Job", "id partition offset deliveries value")
numbers = itertools.count()


class Worker:
    def __init__(self, broker, queue, *settings):
        settings = [f"group.id={queue}", *settings]
        command = [PROGRAM, broker.socket, queue, *settings]
        self.process = broker.spawn(command, "worker", stdin=subprocess.PIPE)
        self.sent = 0
        self.call("counters")  # it has connected: bus_open() fails if a test stops busd before

    def start(self, *words):
        self.process.popen.stdin.write(" ".join(map(str, words)).encode() + b"\n")
        self.process.popen.stdin.flush()
        self.sent += 1

    def result(self):
        self.process.until(lambda process: len(process.lines()) == self.sent, "a result")
        result = json.loads(self.process.lines()[-1])
        is_jobs = isinstance(result, list) and all(isinstance(each, list) for each in result)
        return [Job(*each) for each in result] if is_jobs else result

    def call(self, *words):
        self.start(*words)
        return self.result()

    def take(self, count=1, at_once=None):
        jobs = []
        while len(jobs) < count:
            more = self.call("poll", min(at_once or count, count - len(jobs)), PATIENT_MS)
            assert isinstance(more, list) and more, (more, jobs, self.process.tail())
            jobs += more
        return jobs

    def take_at_once(self):
        """Takes a waiting job with a timeout of 0. On an overloaded machine, that poll may give up
        on the leader, but it must not return nothing without having waited."""
        harness.until(lambda: self.call("joined"), "the worker to join")
        start = time.monotonic()
        jobs = self.call("poll", 1, 0)
        assert jobs or time.monotonic() - start >= RESPONSE_WAIT_S, "the poll has missed the job"
        return jobs or self.take()

    def ack(self, jobs, kind=ACCEPT):
        for job in jobs:
            self.start("ack", job.id, kind)
        self.result()
        assert set(self.process.lines()[-len(jobs) :]) == {'"OK"'}, self.process.tail()

    def work(self, count=1, at_once=None):
        """Takes jobs and accepts them, without waiting until that is stored."""
        jobs = []
        while len(jobs) < count:
            self.ack(more := self.take(min(at_once or count, count - len(jobs))))
            jobs += more
        return jobs

    def finish(self, jobs):
        self.ack(jobs)
        assert self.call("commit") == "OK", self.process.tail()


class Queue:
    """A topic and a group of the same name. Its workers must exit cleanly, unless killed."""

    def __init__(self, broker, *settings, options=()):
        self.broker, self.name, self.workers = broker, f"queue{next(numbers)}", []
        broker.busctl("topic", "create", self.name, *options)
        own = dict(each.split("=") for each in (FOREVER, "share.retry.backoff.ms=0", *settings))
        broker.busctl("config", "set", "--group", self.name, *map("=".join, own.items()))

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        for worker in self.workers:
            with contextlib.suppress(BrokenPipeError):
                worker.process.popen.stdin.close()
            if failure:
                worker.process.kill()
            assert worker.process.wait() in (0, -signal.SIGKILL) or failure, worker.process.tail()

    def worker(self, *settings, via=None):
        self.workers.append(Worker(via or self.broker, self.name, *settings))
        return self.workers[-1]

    def send(self, values, *options, via=None):
        stdin = "".join(f"{value}\n" for value in values)
        (via or self.broker).busctl("produce", *options, self.name, stdin=stdin)

    def expect_empty(self, via=None):
        """An available job would precede a new one in partition 0."""
        self.send(["last"], "-p", 0, via=via)
        worker = self.worker(via=via)
        jobs = worker.take()
        assert summary(jobs) == [("last", 1)], jobs
        worker.finish(jobs)


def summary(jobs):
    return [(job.value, job.deliveries) for job in jobs]


def texts(count):
    return [f"{i:04}" for i in range(count)]


# ---- one broker ----


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as one:
        one.start()
        yield one


def test_sharing(bus):
    """Workers share a partition, and read it in place."""
    with Queue(bus) as queue:
        queue.send("abcde")
        first, second = queue.worker(), queue.worker()
        a, b = first.take(2)
        c, d, e = second.take(3, at_once=1)
        assert summary([a, b, c, d, e]) == [(value, 1) for value in "abcde"]
        first.ack([a], RELEASE)  # no poll follows, so the worker's thread sends it
        again = second.take()
        assert summary(again) == [("a", 2)]
        first.ack([b], REJECT)
        assert first.call("commit") == "OK"
        second.finish([e, c, *again, d])
        assert second.call("ack", c.id, RELEASE) == "INVALID_RECORD_STATE"
        assert [second.call("commit") for _ in "12"] == ["INVALID_RECORD_STATE", "OK"]
        assert second.call("counters") == [4, 0] and second.call("held", c.id) == "c"
        assert first.call("close") == second.call("close") == "OK"
        queue.expect_empty()


def test_no_automatic_acceptance(bus):
    """No poll or commit accepts a job, and closing releases."""
    with Queue(bus) as queue:
        queue.send("abc")
        worker = queue.worker("enable.auto.commit=true")
        worker.take(2, at_once=1)
        assert worker.call("commit") == worker.call("close") == "OK"
        worker.process.wait_for_line("without an answer for 2 of its jobs")
        assert sorted(summary(queue.worker().take(3))) == [("a", 2), ("b", 2), ("c", 1)]


def job_limit(bus, limit, *settings):
    with Queue(bus) as queue:
        queue.send(texts(100))
        worker = queue.worker(*settings)
        jobs = worker.take(limit, at_once=1)
        assert worker.call("poll", 1, 50) == []
        assert queue.worker().take()[0].offset == limit

        for job, wait in zip(jobs, [("poll", 3, PATIENT_MS), ("watch", 3)]):
            worker.call("later", job.id)
            assert len(worker.call(*wait)) == 1
            assert worker.call("poll", 1, 0) == []

        if settings:
            assert worker.call("poll", limit + 5, 50) == []
        else:
            assert len(worker.call("poll", limit + 5, PATIENT_MS)) == 5
            worker.start("watch", 1)
            worker.process.wait_for_line(f"it has held {limit + 5} without an answer")
            worker.process.kill()


def test_default_job_limit(bus):
    """A worker holds 16 jobs, or what it polls for, and warns there."""
    job_limit(bus, 16)


def test_max_poll_records(bus):
    """max.poll.records replaces the limit of 16 jobs."""
    job_limit(bus, 4, "max.poll.records=4")


def test_killed_worker(bus):
    """The job of a killed worker is delivered again at once."""
    with Queue(bus) as queue:
        queue.send("a")
        doomed, survivor = queue.worker(), queue.worker()
        doomed.take()
        survivor.start("watch", 1)
        doomed.process.kill()
        assert summary(survivor.result()) == [("a", 2)]


def test_stopped_worker(bus):
    """A stopped worker loses its lock, and its answer changes nothing."""
    with Queue(bus, "share.record.lock.duration.ms=100") as queue:
        queue.send("a")
        stopped, other = queue.worker("max.job.duration.ms=0"), queue.worker()
        (late,) = stopped.take()
        stopped.process.signal(signal.SIGSTOP)
        stopped.process.wait_stopped()
        bus.busctl("config", "set", "--group", queue.name, FOREVER)
        jobs = other.take()
        assert summary(jobs) == [("a", 2)]
        stopped.process.signal(signal.SIGCONT)
        stopped.call("ack", late.id, REJECT)  # its own clock may not show yet that it is late
        assert stopped.call("commit") == "INVALID_RECORD_STATE"
        assert stopped.call("held", late.id) == "a"
        other.finish(jobs)


def test_renewal(bus):
    """A renewal keeps a lock.

    A renewal gives the job the longer lock that the group has by then."""
    with Queue(bus, "share.record.lock.duration.ms=3000") as queue:
        queue.send("ab")
        worker, other = queue.worker("max.job.duration.ms=0"), queue.worker()
        a, _ = worker.take(2)
        bus.busctl("config", "set", "--group", queue.name, FOREVER)
        for _ in range(2):  # the first response tells the worker of the new duration
            worker.ack([a], RENEW)
            assert worker.call("commit") == "OK"
        assert summary(other.call("poll", 2, PATIENT_MS)) == [("b", 2)]
        worker.finish([a])


def test_slow_job(bus):
    """A slow job does not block its partition."""
    with Queue(bus, FOREVER, "share.partition.max.record.locks=20") as queue:
        queue.send(texts(100))
        slow, fast = queue.worker(), queue.worker()
        job = slow.take()
        assert [job.value for job in fast.work(99, at_once=19)] == texts(100)[1:]
        slow.finish(job)


def test_idle_worker(bus):
    """A worker that does not poll keeps no job.

    A request that outlasts its poll acquires a job, which the application never gets."""
    with Queue(bus) as queue:
        queue.send("a")
        idle, other = queue.worker(), queue.worker()
        idle.finish(idle.take())
        assert idle.call("poll", 10, 0) == []
        queue.send("b")
        assert summary(other.take()) == [("b", 1)]
        queue.send("c")
        assert summary(idle.take()) == [("c", 1)]


def test_first_poll_without_timeout(bus):
    """The first poll finds a waiting job even with a timeout of 0, also in a group that is new."""
    with Queue(bus) as queue:
        queue.send("ab")
        for value in "ab":
            worker = queue.worker()
            worker.finish(jobs := worker.take_at_once())
            assert summary(jobs) == [(value, 1)]


def test_later_poll_without_timeout(bus):
    """A poll with a timeout of 0 finds a job that has arrived while no fetch was waiting."""
    with Queue(bus) as queue:
        queue.send("a")
        worker = queue.worker()
        jobs = worker.take()
        assert worker.call("poll", 1, 0) == []
        worker.finish(jobs)  # ends the long poll

        queue.send("b")
        worker.finish(worker.take_at_once())


def test_null_ids(bus):
    """bus_schedule() accepts NULL for the id, and the calls that cancel a job reject it."""
    with Queue(bus) as queue:
        worker = queue.worker()
        assert worker.call("schedule") == "OK"
        worker.finish(jobs := worker.take())
        assert summary(jobs) == [("later", 1)]


def test_other_thread(bus):
    """Another thread acknowledges during a poll.

    The next job cannot be acquired before the acknowledgement, and the poll does not end."""
    with Queue(bus, FOREVER, "share.partition.max.record.locks=1") as queue:
        queue.send("ab")
        worker = queue.worker()
        (job,) = worker.take()
        assert worker.call("poll", 1, 0) == []
        worker.call("later", job.id)
        assert summary(worker.take()) == [("b", 1)]


def test_delay(bus):
    """A retry waits for its delay."""
    with Queue(bus) as queue:
        queue.send("abc")
        worker = queue.worker()
        a, b = worker.take(2)
        before = time.monotonic()
        assert worker.call("retry", a.id, 86400000) == worker.call("retry", b.id, 300) == "OK"
        assert sorted(summary(worker.take(2))) == [("b", 2), ("c", 1)]
        assert time.monotonic() - before >= 0.29


def test_poison_record(bus):
    """A poison record goes to the dead-letter topic alone."""
    with Queue(bus, "share.delivery.count.limit=5") as queue:
        dead = f"dlq.{queue.name}"
        bus.busctl("topic", "create", dead, "-c", "errors.deadletterqueue.group.enable=true")
        settings = [f"topic.name={dead}", "copy.record.enable=true"]
        settings = [f"errors.deadletterqueue.{each}" for each in settings]
        bus.busctl("config", "set", "--group", queue.name, *settings)
        queue.send([*"abc", "poison", *"def"])
        done, crashes = [], 0
        while crashes < 5 or len(done) < 6:
            worker = queue.worker()
            jobs = worker.call("poll", 10, PATIENT_MS)
            if "poison" in [job.value for job in jobs]:
                crashes += 1
                worker.process.kill()
            else:
                worker.finish(jobs)
                done += [job.value for job in jobs]
        assert sorted(done) == [*"abcdef"]
        assert bus.busctl("consume", "-o", "beginning", "-c", 1, dead).stdout == "poison\n"
        queue.expect_empty()
        assert bus.busctl("consume", "-e", dead).stdout == "poison\n"


def test_rejection_reasons(bus):
    """Each dead letter has the reason for its rejection."""
    with Queue(bus) as queue:
        lengths = 1, -1, 2, 0, 999
        queue.send(lengths)
        worker = queue.worker()
        for job in worker.take(len(lengths)):
            worker.start("reject", job.id, job.value)
        assert worker.call("commit") == "OK"

        dead = f"{queue.name}.dead"
        letters = bus.json("consume", "-X", "allow.missing.topics=true", "-c", len(lengths), dead)
        found = [letter["headers"][5]["value"] for letter in letters]
        reasons = ": x", "", ": xx", "", ": " + "x" * 255
        assert found == ["the record was rejected" + each for each in reasons], found


def test_batches_and_segments(bus):
    """Compressed batches, and jobs of earlier segments."""
    with Queue(bus) as queue:
        worker, expected = queue.worker("check.crcs=true", "value.alignment=16", UNLIMITED), []
        for codec in "none", "zstd", "lz4", "none":
            values = [f"{codec}{text}".ljust(5000, "x") for text in texts(150)]
            queue.send(values, "-X", f"compression.type={codec}", "-X", "batch.size=30000")
            expected += values
        jobs = worker.take(10, at_once=1) + worker.take(590, at_once=77)
        assert summary(jobs) == [(value, 1) for value in expected]
        old = jobs[5::97]
        worker.ack(old, RELEASE)
        assert worker.call("commit") == "OK"
        assert summary(worker.take(len(old))) == [(job.value, 2) for job in old]
        assert [worker.call("held", job.id) for job in old] == [job.value for job in old]
        assert len(list(bus.partition_dir(queue.name).glob("*.log"))) > 1


def test_compacted_topic(bus):
    """A compacted topic."""
    with Queue(bus, options=["-c", "cleanup.policy=compact"]) as queue:
        queue.send(["a:1", "b:2", "a:3", "c:4", "c:5"], "-k", ":")
        queue.send(["b:6"], "-k", ":")
        bus.busctl("topic", "compact", queue.name)
        worker = queue.worker()
        assert [(job.offset, job.value) for job in worker.work(3)] == [(2, "3"), (4, "5"), (5, "6")]
        assert worker.call("commit") == worker.call("close") == "OK"
        queue.send(["d:7"], "-k", ":")
        assert summary(queue.worker().take()) == [("7", 1)]
        bus.wait_problem("queue_compacted")
        for arguments in [queue.name], ["absent", "-c", "cleanup.policy=compact,delete"]:
            done = bus.busctl("queue", "create", *arguments, check=False)
            harness.expect_failure(done, 1, "compaction would delete")
        assert "absent" not in bus.busctl("topic", "list").stdout
        bus.busctl("topic", "alter", queue.name, "-c", "cleanup.policy=delete")
        bus.wait_problem("queue_compacted", present=False)

        for arguments in (
            ["topic", "alter", queue.name, "-c", "cleanup.policy=compact"],
            ["config", "set", "--topic", queue.name, "cleanup.policy=delete,compact"],
        ):
            done = bus.busctl(*arguments, check=False)
            harness.expect_failure(done, 1, "compaction would delete")


def test_invalid_names(bus):
    """A name that retention.queues cannot list is rejected."""
    for command in ("queue", "create", "a b"), ("work", "--print", "a,b"):
        done = bus.busctl(*command, "-t", "jobs", check=False)
        harness.expect_failure(done, 1, "invalid queue name")


def test_undecodable_batch(bus):
    """Only a batch that cannot be decoded counts as delivered."""
    with Queue(bus, FOREVER, "share.delivery.count.limit=1") as queue:
        queue.send("a")
        queue.send(["x" * 5000] * 2, "-X", "compression.type=zstd", "-X", "linger.ms=60000")
        queue.send("b")
        worker = queue.worker("max.unpacked.batch.bytes=1024")
        results = [worker.call("poll", 10, PATIENT_MS) for _ in range(3)]
        assert results.pop(1) == "CORRUPT_MESSAGE", results
        assert [summary(jobs) for jobs in results] == [[("a", 1)], [("b", 1)]]


def test_changing_topic(bus):
    """A topic that appears, grows and is created again."""
    with Queue(bus) as queue:
        bus.busctl("topic", "delete", queue.name)
        worker = queue.worker()
        worker.process.wait_for_line("does not exist")
        assert f"queue create {queue.name}," in worker.process.tail(), worker.process.tail()
        for value in "ab":
            harness.until(
                lambda: bus.busctl("topic", "create", queue.name, check=False).returncode == 0,
                "the topic",
            )
            queue.send(value)
            assert summary(jobs := worker.take()) == [(value, 1)]
            worker.finish(jobs)
            bus.busctl("topic", "alter", queue.name, "-p", 2)
            queue.send("c", "-p", 1)
            assert [job.partition for job in worker.take()] == [1]
            bus.busctl("topic", "delete", queue.name)


def test_mistakes(bus):
    """Wrong calls, and a group of another type."""
    with Queue(bus) as queue:
        queue.send("a")
        worker = queue.worker()
        (old,) = worker.take()
        assert worker.call("misuse") == "OK", worker.process.tail()
        assert summary(worker.take()) == [("a", 2)]
        assert worker.call("ack", old.id, ACCEPT) == "INVALID_RECORD_STATE"
        bus.busctl("consume", "-G", "readers", "-e", queue.name)
        assert queue.worker("group.id=readers").call("poll", 1, PATIENT_MS) == "GROUP_ID_NOT_FOUND"


def restart(bus, stop):
    with Queue(bus) as queue:
        queue.send("abc")
        worker, other, closing = queue.worker(), queue.worker(), queue.worker()
        worker.finish(worker.take())
        b, c = worker.take(2)
        queue.send("x")
        last = closing.take()
        assert other.call("counters") == [0, 0]  # it has connected
        other.start("watch", 10)
        stop()
        closing.ack(last)
        closing.start("close")
        worker.ack([b])
        assert worker.call("commit", 2500) == "TIMED_OUT"  # longer than SHARE_CLAIM_MS
        bus.start()
        assert closing.result() == "OK", closing.process.tail()
        queue.send("d")
        assert summary(jobs := other.result()) == [("d", 1)], jobs
        other.finish(jobs)
        worker.finish([c])
        assert worker.call("close") == other.call("close") == "OK"
        queue.expect_empty()


def ends_command(bus, number):
    """The grandchild has a session of its own."""
    with Queue(bus, "share.record.lock.duration.ms=2000") as queue:
        queue.send("a")
        command = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "work"]
        script = "setsid tail -f /dev/null & echo $$ $!; wait"
        work = bus.spawn([*command, "-c", "1", queue.name, "--", "sh", "-c", script], "work")
        work.until(lambda process: process.lines(), "the command")
        if number:
            work.popen.send_signal(number)
        else:
            bus.busctl("topic", "delete", queue.name)
            work.wait_for_line("sh was killed")
        for pid in work.lines()[0].split():
            harness.until(lambda: not os.path.exists(f"/proc/{pid}"), "the end of the command")
        work.kill()


def delay_each(worker, count):
    """Leaves `count` jobs delayed, each after one that is accepted."""
    for _ in range(count):
        done, delayed = worker.take(2)
        assert worker.call("retry", delayed.id, 86400000) == "OK"
        worker.finish([done])


def expect_delayed(queue, broker, count):
    queue.expect_empty(via=broker)
    (row,) = broker.json("queue", "describe", queue.name)
    assert (row["delayed"], row["waiting"]) == (count, 0), row


def test_commands(bus):
    """busctl work."""
    with Queue(bus, FOREVER, "share.delivery.count.limit=2") as queue:
        queue.send(["a", "bad", "c"])
        done = bus.busctl("work", "-c", 4, queue.name, "--", "grep", "-v", "bad")
        assert done.stdout == "a\nc\n" and done.stderr.count("status 1") == 2, done
        queue.send("d")
        assert bus.busctl("work", "--print", "-c", 1, queue.name).stdout == "d\n"
        queue.expect_empty()
    with Queue(bus, "share.record.lock.duration.ms=2000") as queue:
        queue.send("a")
        done = bus.busctl("work", "-c", 1, queue.name, "--", "sleep", 2.5)
        assert not done.stderr, done
        bus.busctl("config", "set", "--group", queue.name, FOREVER)
        queue.expect_empty()


def test_benchmark(bus):
    """busctl bench queue reports its figures, and leaves no topic or group."""
    if "-fsanitize=thread" in os.environ.get("MODE_CFLAGS", ""):  # it starts threads after fork()
        pytest.skip("a sanitizer interferes")

    def count_topics_and_groups():
        # The first group of a bus makes busd create an internal topic.
        topics = [row for row in bus.json("topic", "list") if not row["topic"].startswith("__")]
        return len(topics), len(bus.json("group", "list"))

    before = count_topics_and_groups()
    (row,) = bus.json("bench", "queue", "--count", 20, "--runs", 1)
    assert all(value for value in row.values()) and len(row) == 8, row
    assert count_topics_and_groups() == before


def test_automatic_renewal(bus):
    """Locks are renewed up to a limit.

    The job of the worker with the limit returns later than the other would without renewals."""
    with Queue(bus, "share.record.lock.duration.ms=2000") as queue:
        queue.send("ab")
        slow, hung = queue.worker(), queue.worker("max.job.duration.ms=1100")
        jobs = slow.take()
        hung.take()
        assert summary(queue.worker().take()) == [("b", 2)]
        hung.process.wait_for_line("max.job.duration.ms")
        slow.finish(jobs)


def test_defaults(bus):
    """A worker gives its group a backoff and a dead-letter topic."""
    bus.busctl("topic", "create", "plain")
    bus.busctl("produce", "plain", stdin="a\n")
    bus.busctl("config", "set", "-g", "my:jobs", "share.delivery.count.limit=2")
    before = time.monotonic()
    bus.busctl("work", "-c", 2, "-t", "plain", "my:jobs", "--", "false")
    assert time.monotonic() - before >= 1
    assert bus.busctl("consume", "-o", "beginning", "-c", 1, "my_jobs.dead").stdout == "a\n"
    settings = {row["name"]: row["value"] for row in bus.json("config", "list", "-g", "my:jobs")}
    assert settings["share.isolation.level"] == "read_committed", settings


def kill_holders(queue, count):
    for _ in range(count):
        doomed = queue.worker()
        doomed.take()
        doomed.process.kill()


def test_few_deaths(bus):
    """With the default limit, a job runs beside others after four deaths of its holders."""
    with Queue(bus) as queue:
        queue.send("a")
        kill_holders(queue, 4)
        worker = queue.worker()
        assert summary(worker.take()) == [("a", 5)]
        queue.send("b")
        assert summary(worker.take()) == [("b", 1)]
        assert "runs alone" not in worker.process.err()


def test_expired_lock_is_no_death(bus):
    """A job that has hung until its lock expired runs beside others, even in its last attempt."""
    with Queue(bus, "share.delivery.count.limit=2", "share.record.lock.duration.ms=1000") as queue:
        queue.send("a")
        queue.worker("max.job.duration.ms=0").take()
        worker = queue.worker()
        assert summary(worker.take()) == [("a", 2)]
        assert "runs alone" not in worker.process.err()
        queue.send("b")
        assert summary(worker.take()) == [("b", 1)]


@pytest.mark.parametrize("limit, deaths", [(20, 5), (5, 2), (2, 1)])
def test_runs_alone(bus, limit, deaths):
    """With a limit of {limit}, a job runs alone after {deaths} deaths, and that is logged once."""
    with Queue(bus, f"share.delivery.count.limit={limit}") as queue:
        queue.send("ab")
        worker = queue.worker()
        running = worker.take()
        kill_holders(queue, deaths)
        harness.until(lambda: bus.json("queue", "describe", queue.name)[0]["running"] == 1, "b")
        queue.send("c")
        assert worker.call("poll", 10, 200) == []
        worker.start("later", running[0].id)
        assert summary(alone := worker.call("watch", 10)) == [("b", deaths + 1)]
        assert worker.call("poll", 10, 200) == []
        if deaths + 1 < limit:
            worker.ack(alone, RELEASE)
            alone = worker.take()
        assert worker.process.err().count("offset 1 runs alone") == 1
        worker.ack(alone)
        assert summary(worker.take()) == [("c", 1)]


def test_failing_worker(bus):
    """A failing worker slows down only beside a healthy one.

    The delayed jobs exceed the limit of locks, too."""

    def fail(count):
        for _ in range(count):
            broken.ack(jobs := broken.call("poll", 2, PATIENT_MS), RELEASE)
        return len(jobs)

    with Queue(bus, "share.retry.backoff.ms=1d", "share.partition.max.record.locks=5") as queue:
        queue.send(texts(100))
        broken = queue.worker()
        assert fail(20) == 2 and broken.call("commit") == "OK"
        queue.worker().take()
        before = time.monotonic()
        assert fail(7) == 1 and time.monotonic() - before >= 0.6
        broken.finish(broken.take())
        assert fail(1) == 2


def test_death_ends_command(bus):
    """The death of busctl ends its command."""
    ends_command(bus, signal.SIGKILL)


def test_expired_lock_ends_command(bus):
    """A command ends if its lock expires while busctl is stopped."""
    ends_command(bus, signal.SIGSTOP)


def test_lost_lock_ends_command(bus):
    """A lost lock ends the command of busctl."""
    ends_command(bus, None)


def test_busd_is_killed(bus):
    """A worker keeps its jobs when busd is killed."""
    restart(bus, bus.kill)


def test_busd_is_stopped(bus):
    """A worker keeps its jobs when busd is stopped."""
    restart(bus, bus.stop)


def test_worker_ends_while_busd_is_down(bus):
    """A worker that ends while busd is down stops counting long before its session ends."""
    with Queue(bus, "share.session.timeout.ms=86400000") as queue:
        queue.send("ab")
        ended, survivor = queue.worker(), queue.worker()
        ended.finish(ended.take())
        jobs = survivor.take()

        def count_workers():
            return next(q["workers"] for q in bus.json("queue", "list") if q["queue"] == queue.name)

        assert count_workers() == 2 and bus.stop() == 0
        ended.process.kill()
        bus.start()
        harness.until(lambda: count_workers() == 1, "the removal of the worker that has ended")
        survivor.finish(jobs)


def test_clean_stop(bus):
    """A clean stop repeats no accepted job.

    The second poll carries the acceptance, for whose Store nothing waits."""
    with Queue(bus) as queue:
        queue.send("ab")
        worker = queue.worker()
        worker.work()
        worker.take()
        assert bus.stop() == 0
        bus.start()
        queue.send("c")
        assert "a" not in [job.value for job in worker.take()]


def test_no_false_loss(bus):
    """A clean stop makes no worker report that a job may be repeated.

    busd stops before the next Store is due."""
    with Queue(bus, "share.partition.max.record.locks=1") as queue:
        queue.send("abcd")
        workers = closing, committing, polling, last = [queue.worker() for _ in range(4)]
        closing.work()
        committing.work()
        polling.work()
        running = last.take()  # so the leader has applied the three acceptances
        assert polling.call("poll", 1, 0) == []

        assert bus.stop() == 0
        assert closing.call("close") == polling.call("close") == "OK"
        bus.start()
        assert committing.call("commit") == "OK", committing.process.tail()
        last.finish(running)
        assert not any("delivered again" in each.process.tail() for each in workers)


def test_hung_worker(bus):
    """Health reports a queue whose workers hang."""
    with Queue(bus, "share.record.lock.duration.ms=500") as queue:
        queue.send("a")
        queue.worker("max.job.duration.ms=0").take()
        bus.wait_problem("queue_workers", text="take no waiting jobs")
        queue.worker().take()
        bus.wait_problem("queue_workers", present=False, text="take no waiting jobs")


def test_unacknowledged_jobs(bus):
    """Health reports a queue whose workers acknowledge nothing."""
    limits = "share.record.lock.duration.ms=3000", "share.partition.max.record.locks=100"
    with Queue(bus, *limits) as queue:
        queue.send(texts(101))
        worker = queue.worker(UNLIMITED)
        worker.take(100)
        bus.wait_problem("queue_workers", text="take no waiting jobs")
        assert worker.call("close") == "OK"
        bus.wait_problem("queue_workers", present=False, text="take no waiting jobs")


def test_late_claim(bus):
    """A late claim fails only for the job that another worker has."""
    with Queue(bus) as queue:
        queue.send("ab")
        late, other = queue.worker(), queue.worker()
        a, b = late.take(2)
        late.process.signal(signal.SIGSTOP)
        late.process.wait_stopped()
        bus.kill()
        bus.start()
        assert summary(jobs := other.take()) == [("a", 1)]
        late.process.signal(signal.SIGCONT)
        late.process.wait_for_line("lost the lock on offset 0")
        assert [late.call("locked", job.id) for job in (a, b)] == ["INVALID_RECORD_STATE", "OK"]
        late.finish([b])
        other.finish(jobs)


def test_many_delays():
    """Delays cost few bytes, and outlast compaction and a wrong clock."""

    def state_bytes():
        logs = bus.partition_dir(OFFSETS).parent.glob("*/*.log")
        return sum(len(log.read_bytes().rstrip(b"\0")) for log in logs)

    with harness.Bus() as bus:
        bus.start()
        with Queue(bus) as queue:
            queue.send(texts(600))
            worker = queue.worker()
            delay_each(worker, 300)
            assert worker.call("close") == "OK"
            assert 300 * 100 < state_bytes() < 300 * 1000, state_bytes()
            bus.busctl("topic", "compact", OFFSETS)
            bus.kill()
            clock = bus.directory / "wall"
            clock.write_bytes(struct.pack("=q", 30 * 86400))
            shim = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)}
            bus.start(env=bus.environment(extra=shim))
            expect_delayed(queue, bus, 300)


# ---- several brokers ----


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={"cluster.auto.rebalance": "false"}) as three:
        yield three


def test_leaders_take_turns(brokers):
    """Leaders take turns; only the local one is read in place."""
    local = brokers.node(1)
    with Queue(local, options=["-p", 3]) as queue:
        leaders = [brokers.leader(queue.name, partition) for partition in range(3)]
        assert len(set(leaders)) == 3, leaders
        for partition in range(3):
            queue.send(texts(400), "-p", partition, "-X", "compression.type=lz4")
        worker, jobs = queue.worker(UNLIMITED), []
        while len({job.partition for job in jobs[-3:]}) < 3:
            jobs += worker.take()
        jobs += worker.take(1200 - len(jobs), at_once=50)
        assert all(job.deliveries == 1 and job.value == f"{job.offset:04}" for job in jobs)
        assert len({job[1:3] for job in jobs}) == 1200 and worker.call("counters") == [400, 800]
        assert all(worker.call("held", job.id) == job.value for job in jobs[::100])
        worker.finish(jobs)


def test_remote_worker_in_large_batches(brokers):
    """A worker on another host takes single jobs and retries from large batches."""
    with Queue(brokers.node(1), options=["-p", 1]) as queue:
        values = [os.urandom(50).hex() for _ in range(200)]
        queue.send(values[:100], "-X", "linger.ms=60000")
        queue.send(values[100:], "-X", "linger.ms=60000", "-X", "compression.type=zstd")
        worker = queue.worker(UNLIMITED, via=brokers.others(brokers.leader(queue.name))[0])
        jobs = worker.take(10, at_once=1) + worker.take(190, at_once=19)
        assert summary(jobs) == [(value, 1) for value in values]
        worker.ack(old := jobs[5::47], RELEASE)
        assert worker.call("commit") == "OK"
        assert summary(worker.take(len(old))) == [(job.value, 2) for job in old]


def test_poll_without_timeout_tries_all_leaders(brokers):
    """A poll with a timeout of 0 finds a waiting job, whichever leader has it."""
    with Queue(brokers.node(1), options=["-p", 3]) as queue:
        for partition in range(3):
            queue.send("a", "-p", partition)
            worker = queue.worker()
            worker.finish(worker.take_at_once())
            assert worker.call("close") == "OK"


def test_delays_fail_over(brokers):
    """Delays outlast their leader and their coordinator."""
    with Queue(brokers.node(1)) as queue:
        queue.send(texts(120))
        worker = queue.worker()
        delay_each(worker, 60)
        assert worker.call("close") == "OK"
        for broker in brokers:  # the leader and the coordinator are among them
            broker.kill()
            broker.start()
            brokers.wait_healthy()
        expect_delayed(queue, brokers.node(1), 60)


def test_worker_loses_its_broker(brokers):
    """A job stays locked until its worker gives it up."""
    with Queue(brokers.node(1)) as queue:
        leader = brokers.leader(queue.name)
        host = brokers.others(leader)[0]
        queue.send("ab")
        other = queue.worker(via=leader)
        other.finish(other.take())
        worker = queue.worker(via=host)
        worker.take()
        before = time.monotonic()
        host.kill()
        assert [job.value for job in other.take()] == ["b"]
        assert time.monotonic() - before >= 2.9
        worker.process.wait_for_line("lost the lock on offset 1")
        host.start()
        brokers.wait_healthy()


def test_fail_over(brokers):
    """A worker follows a fail-over."""
    with Queue(brokers.node(1)) as queue:
        leader = brokers.leader(queue.name)
        host, other = brokers.others(leader)
        queue.send("abc")
        doomed, worker = queue.worker(via=other), queue.worker(via=host)
        doomed.take()
        doomed.process.kill()
        jobs = sorted(worker.take(3), key=lambda job: job.offset)
        assert summary(jobs) == [("a", 2), ("b", 1), ("c", 1)] and worker.call("counters") == [0, 3]
        worker.finish(jobs[:2])
        leader.kill()
        queue.send("d", via=host)
        again = worker.take()
        if again[0].value == "c":  # the election has taken longer than a worker waits
            assert worker.call("locked", jobs[2].id) == "INVALID_RECORD_STATE"
            worker.finish(again + worker.take())
        else:
            worker.finish(again + jobs[2:])
        assert worker.call("close") == "OK"
        queue.expect_empty(via=other)


def test_planned_moves():
    """A planned move repeats no accepted job.

    Each move begins while a slow Store keeps the leader from sending the last acceptance."""

    def call(name, topics):
        return cluster_load.call(bus, name, 0, Topics=topics)

    def has_moved():
        return not call("ListPartitionReassignments", None)["Topics"]

    def stored_start():
        return bus.json("queue", "describe", queue.name)[0]["partitions"][0]["start"]

    with cluster.Cluster(2, settings={"cluster.auto.rebalance": "false"}) as brokers:
        bus = brokers.node(1)
        slow, fault = bus.directory / "slow", f"before:fdatasync@{OFFSETS}:1+:delay:600"
        for broker in brokers:
            assert broker.stop() == 0
            broker.start(env=broker.environment(fault=fault, when=slow))
            brokers.wait_healthy()
        with Queue(bus, options=["-r", 1]) as queue:
            queue.send(texts(10))
            worker = queue.worker()
            running = worker.take()
            for replicas in [1, 2], [2, 1]:  # a new epoch of the same leader, and a handover
                slow.touch()
                worker.ack(running)
                (accepted,) = worker.take()
                harness.until(lambda: stored_start() == accepted.offset, "the Store")
                worker.ack([accepted])
                running = worker.take()
                partitions = [{"PartitionIndex": 0, "Replicas": replicas}]
                topics = [{"Name": queue.name, "Partitions": partitions}]
                call("AlterPartitionReassignments", topics)
                brokers.until(has_moved, "the move")
                slow.unlink()
                assert brokers.partition(queue.name, via=bus)["leader"] == replicas[0]
                worker.call("ack", running[0].id, ACCEPT)  # a slow move may have ended its lock
                running = worker.take()
                assert running[0].offset > accepted.offset, replicas
