# SPDX-License-Identifier: Apache-2.0
"""The transactional producer of libbus on one broker and on three, with transactions.c."""

import contextlib
import itertools
import os
import signal
import stat
import subprocess

import cluster
import harness
import pytest

PROGRAM = harness.BUILD / "tests/system/client/transactions"
numbers = itertools.count()

SETTINGS = {**harness.SMALL_SEGMENTS, "socket.mode": "0666", "flush.interval.ms": 3600000}


class Client:
    def __init__(self, broker, uid, *arguments):
        env = broker.environment()
        env = env if uid == os.getuid() else harness.without_leak_check(env)
        command = [PROGRAM, broker.socket, uid, *arguments]
        self.process = broker.spawn(command, "client", stdin=subprocess.PIPE, env=env)
        self.sent = 0

    def start(self, *commands):
        self.process.popen.stdin.write("".join(f"{each}\n" for each in commands).encode())
        self.process.popen.stdin.flush()
        self.sent += len(commands)

    def results(self, count=1):
        self.process.until(lambda process: len(process.lines()) == self.sent, "a result")
        return self.process.lines()[-count:]

    def run(self, *commands):
        """Runs commands that must succeed, and returns the values of the last one."""
        self.start(*commands)
        results = self.results(len(commands))
        assert all(each.startswith("OK") for each in results), list(zip(commands, results))
        return results[-1].split()[1:]

    def fails(self, command, error, *phrases):
        self.start(command)
        (result,) = self.results()
        assert result.startswith(f"{error} ") and all(each in result for each in phrases), result


class Pipeline:
    """An input and an output topic. Its clients must exit cleanly, unless killed."""

    def __init__(self, broker, values="", *options, name=None):
        self.broker, self.name, self.clients = broker, name or f"pipe{next(numbers)}", []
        self.input, self.output = f"{self.name}.in", f"{self.name}.out"
        for topic in (self.input, self.output):
            broker.busctl("topic", "create", topic, "-p", 1, *options)
        if values:
            self.feed(values)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        for client in self.clients:
            with contextlib.suppress(BrokenPipeError):
                client.process.popen.stdin.close()
            if failure:
                client.process.kill()
            assert client.process.wait() in (0, -signal.SIGKILL) or failure, client.process.tail()

    def feed(self, values, *options, topic=None):
        stdin = "".join(f"{value}\n" for value in values)
        self.broker.busctl("produce", *options, topic or self.input, stdin=stdin)

    def client(self, *settings, uid=os.getuid(), reads=None):
        defaults = [f"transactional.id={self.name}", f"group.id={self.name}"]
        defaults += ["isolation.level=read_committed", "enable.auto.commit=false"]
        defaults += ["transaction.timeout.ms=900000"]  # so that only the tested event aborts
        topics = reads or self.input, self.output
        self.clients.append(Client(self.broker, uid, *topics, *defaults, *settings))
        return self.clients[-1]

    def reader(self):
        reader = self.client(f"group.id=reader{next(numbers)}", reads=self.output)
        reader.run("subscribe")
        return reader

    def expect(self, values):
        """Appends "." to the output. It arrives only after all earlier transactions have ended."""
        self.feed(".", topic=self.output)
        found = self.reader().run(f"poll {len(values) + 1}")
        assert found == [*values, "."], found


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.directory.chmod(0o755)
        fault, hold = "before:fdatasync@held.in-0:1+:hold", shared.directory / "hold"
        shared.start(env=shared.environment(fault=fault, when=hold))
        yield shared


def test_commits_and_aborts(bus):
    """A commit includes the offsets; an abort or a close does not."""
    with Pipeline(bus, "abcd") as pipe:
        client = pipe.client()
        client.run("begin", "commit", "abort", "subscribe", "poll 2")
        assert client.run("begin", "send x", "queue x", "abort", "committed") == ["-1"]
        assert client.run("poll 2") == ["a", "b"]
        assert client.run("begin", "send A", "send B", "fork", "commit", "committed") == ["2"]
        assert client.run("poll 1", "seek 0", "begin", "queue x", "abort", "poll 1") == ["c"]
        assert client.run("begin", "commit", "committed") == ["3"]
        assert client.run("seek 1", "poll 2", "abort", "poll 1") == ["b"]
        client.run("begin", "queue C", "commit", "begin", "send x", "queue x", "close")
        pipe.expect("ABC")


def test_mistakes(bus):
    """Sends outside a transaction, and wrong settings."""
    with Pipeline(bus, "a") as pipe:
        client = pipe.client()
        for _ in range(2):
            for command in ("send x", "queue x", "commit"):
                client.fails(command, "INVALID_TXN_STATE", "begin one, and retry")
            client.run("begin", "queue A")
            client.fails("begin", "INVALID_TXN_STATE", "commit or abort")
            client.run("commit")
        pipe.client("transactional.id=").fails("begin", "INVALID_CONFIG", "transactional.id")
        patient = pipe.client("transaction.timeout.ms=2000000000")
        patient.fails("begin", "INVALID_TRANSACTION_TIMEOUT", "close the producer")
        for setting in ("isolation.level=read_uncommitted", "enable.auto.commit=true"):
            wrong = pipe.client(setting, "auto.commit.interval.ms=900000")
            wrong.run("subscribe", "poll 1", "begin", "send x")
            wrong.fails("commit", "INVALID_CONFIG", "read_committed", "abort the transaction")
            wrong.process.popen.stdin.close()
            assert wrong.process.wait() == 0 and client.run("committed") == ["-1"]
        for setting in ("acks=1", "direct=require", "enable.idempotence=false"):
            done = bus.run(PROGRAM, bus.socket, os.getuid(), "", "", "transactional.id=a", setting)
            harness.expect_failure(done, 1, "transactional.id", setting.split("=")[0])
        pipe.expect("AA")


def test_fencing(bus):
    """A fenced producer can only be closed."""
    with Pipeline(bus, "a") as pipe:
        new = pipe.client()
        new.run("begin", "send x")
        # The coordinator, the leader and the group's coordinator each notice it first.
        for commands in (["committed"], ["queue x"], ["subscribe", "poll 1"]):
            old, new = new, pipe.client()
            new.run("begin", "send A", "commit", "begin", "send x")
            old.run(*commands)
            for command in ("commit", "abort", "begin", "send x"):
                old.fails(command, "PRODUCER_FENCED", "close the producer")
        pipe.client().run("begin")
        new.fails("send x", "INVALID_PRODUCER_EPOCH", "abort the transaction")
        new.fails("abort", "PRODUCER_FENCED", "close the producer")
        assert new.run("committed") == ["-1"]
        pipe.expect("AAA")


def test_expiry(bus):
    """A producer continues after its transaction has expired."""
    with Pipeline(bus) as pipe:
        client, reader = pipe.client("transaction.timeout.ms=300"), pipe.reader()
        for sends_more in (False, True):
            client.start("begin", "send x")  # on a slow machine, even this send is too late
            client.results()
            pipe.feed(".", topic=pipe.output)
            assert reader.run("poll 1") == ["."]
            if sends_more:
                client.start("send x")
                assert "abort the transaction" in client.results()[0]
            client.fails("commit", "TRANSACTION_ABORTABLE", "timeout", "abort the transaction")
            client.run("abort")
        pipe.feed("A")
        client.run("subscribe", "copy A")
        assert reader.run("poll 1") == ["A"]


def test_lost_partition(bus):
    """A commit after a lost partition is abortable."""
    with Pipeline(bus, "ab") as pipe:
        client = pipe.client()
        client.run("subscribe")
        for rejoins, value in zip((False, True), "ab"):
            client.run("poll 1", "begin", "send x")
            (group,) = bus.json("group", "describe", "-m", pipe.name)
            bus.busctl("group", "remove-member", pipe.name, group["members"][0]["member"])
            if rejoins:  # the coordinator would now accept the offset
                assert client.run("poll 1") == [value]
            client.fails("commit", "TRANSACTION_ABORTABLE", "abort the transaction, and repeat")
            client.run("abort", f"copy {value}")
        pipe.expect("ab")


@pytest.mark.root
def test_missing_rights(bus):
    """Missing rights for the id and for a topic."""
    uid = harness.unprivileged_uid()
    with Pipeline(bus, "a", "-c", "access.write=*") as pipe:
        pipe.client().run("begin")
        error = "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"
        pipe.client(uid=uid).fails("begin", error, "close the producer")
        client = pipe.client("transactional.id=own", uid=uid)
        client.run("begin", "send A", "commit", "begin", "send x")
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", pipe.output, "-o", "write")
        for command in ("send x", "queue x", "commit"):
            client.fails(command, "TOPIC_AUTHORIZATION_FAILED", "abort the transaction")
        client.run("abort")
        pipe.expect("A")


def test_killed_producer(bus):
    """The transaction of a killed producer is aborted at once."""
    with Pipeline(bus) as pipe:
        client = pipe.client()
        client.run("begin", "send x")
        client.process.kill()
        pipe.expect("")
        client = pipe.client()
        client.run("begin", "send A", "commit", "begin", "send x")
        client.process.kill()
        pipe.expect(".A")


def test_other_thread(bus):
    """Another thread sends during commits and aborts."""
    with Pipeline(bus) as pipe:
        pipe.client().run("race 20", "begin", "send .", "commit")
        reader, found = pipe.reader(), []
        while "." not in found:
            found += reader.run("poll 1")
        assert [each for each in found if each != "other"] == ["kept"] * 20 + ["."], found


def test_unflushed_input(bus):
    """A commit waits until its input is flushed.

    The flush of the input is held, so the commit stays pending with its offset stored."""
    if not harness.SHIM.exists():
        pytest.skip("the fault shim is not built with --disable-daemon")
    hold = bus.directory / "hold"
    with Pipeline(bus, "a", name="held") as pipe:
        client, other = pipe.client(), pipe.client("default.api.timeout.ms=100")
        client.run("subscribe", "copy a")
        hold.touch()
        try:
            pipe.feed("b", "-X", "acks=1")
            client.run("poll 1", "begin", "send b")
            client.fails("commit 100", "TIMED_OUT", "retry the commit, or abort")
            harness.until(
                lambda: other.start("committed") or other.results() != ["OK 1"],
                "the pending offset",
            )
            assert not other.results()[0].startswith("OK")
            client.fails("commit 100", "TIMED_OUT", "retry the commit, or abort")
        finally:
            hold.unlink()
        assert client.run("commit", "committed") == ["2"]
        pipe.expect("ab")


def test_unknown_result(bus):
    """A call that has timed out can be repeated."""
    with Pipeline(bus) as pipe:
        client = pipe.client()
        client.run("begin", "send A")
        with bus.paused():
            client.fails("commit 10", "TIMED_OUT", "may have taken effect", "retry")
            for command in ("abort", "begin", "send x"):
                client.fails(command, "INVALID_TXN_STATE", "retry it, or close the producer")
        client.run("commit", "begin", "send x")
        with bus.paused():
            client.run("queue x")
            client.fails("commit 10", "TIMED_OUT", "retry the commit, or abort")
            client.fails("abort 10", "TIMED_OUT", "retry the abort")
        client.run("abort", "begin", "queue B", "commit")

        # The next transaction finishes an abort, which a destructor cannot repeat.
        client.run("begin", "send x")
        with bus.paused():
            client.fails("abort 10", "TIMED_OUT", "retry the abort")
        client.run("begin", "queue C", "commit")
        pipe.expect("ABC")


def test_restart(bus):
    """A transaction survives a restart of busd."""
    with Pipeline(bus, "ab") as pipe:
        client = pipe.client()
        client.run("subscribe")
        for end in (bus.kill, bus.stop):
            client.run("poll 1", "begin", "send A")
            end()
            client.start("queue B", "commit")
            bus.start()
            assert client.results(2) == ["OK", "OK"], client.process.tail()
        assert client.run("committed") == ["2"]
        pipe.expect("ABAB")


def test_lost_input(bus):
    """A commit is abortable if its input was lost.

    A power loss takes back a record that was read, and its producer sends it again."""
    for polls, crcs in (False, "auto"), (True, "auto"), (False, "true"), (True, "true"):
        with Pipeline(bus, "a") as pipe:
            client = pipe.client(f"check.crcs={crcs}")
            client.run("subscribe", "copy a")
            pipe.feed("b", "-X", "acks=1")
            client.run("poll 1", "begin", "send b")
            lost = bus.json("log", "dump", bus.partition_dir(pipe.input))[-1]
            bus.kill()
            bus.remove_shared_memory()
            with open(lost["file"], "r+b") as segment:
                segment.seek(lost["position"])
                segment.write(bytes(lost["bytes"]))
            bus.start()
            pipe.feed("b")
            if polls and crcs == "auto":  # the record has changed under the program
                client.fails("poll 1", "CORRUPT_MESSAGE", "read as zeros")
            if polls:
                assert client.run("poll 1") == ["b"]
            client.fails("commit", "TRANSACTION_ABORTABLE", "has lost")
            client.run("abort", "copy b")
            pipe.expect("ab")


@pytest.mark.root
@pytest.mark.direct
def test_zeros_after_sole_writer(bus):
    """A consumer that has copied a sole writer's record reports a later one that became zeros."""
    writers = f"access.write=self,user:{harness.NOBODY}"
    with Pipeline(bus, "", "--memory", "4m", "-c", writers) as pipe:
        directory = bus.memory_partition_dir(pipe.input)
        assert bus.worker("produce", pipe.input, 1, 1, preexec=harness.drop_root).wait() == 0
        assert (directory / f"{0:020}.log").stat().st_mode & stat.S_ISVTX
        pipe.feed("a")

        client = pipe.client()
        assert client.run("subscribe", "poll 2")[-1] == "a"
        with open(directory / f"{1:020}.log", "r+b") as segment:
            segment.write(bytes(4096))
        client.run("begin", "send a")
        client.fails("commit", "TRANSACTION_ABORTABLE", "has lost")


def test_benchmark(bus):
    """Bench transaction."""
    (row,) = bus.json("bench", "transaction", "--count", 5, "--runs", 1)
    assert row["commit_p50_flushes"] > 0 and row["throughput_percent"] > 0, row
    assert "busctl-bench" not in bus.busctl("group", "list").stdout


@pytest.fixture(scope="module")
def fast_bus():
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, "log.flush.on.ack": "false"}) as fast:
        fast.start()
        yield fast


def test_new_producer_id(fast_bus):
    """The producer id changes when its epochs are used up."""
    with Pipeline(fast_bus, "abcdefgh") as pipe:
        client = pipe.client()
        for _ in range(40):
            client.run("epochs 819")
        client.run("epochs 3", "subscribe", "copy h")
        pipe.expect("abcdefgh")
        batches = fast_bus.json("log", "dump", fast_bus.partition_dir(pipe.output))
        assert len({batch["producer_id"] for batch in batches[:-1]}) == 2, batches


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3) as three:
        yield three


def test_fail_overs(brokers):
    """Each record is copied once, across fail-overs.

    Each broker is killed in turn, so both leaders and both coordinators move."""
    values = [str(i) for i in range(90)]
    with Pipeline(brokers.node(1), "", "-r", 3) as pipe:
        client, reader = pipe.client(), pipe.reader()
        client.start("subscribe", f"copy {values[-1]}")
        for start, broker in zip((0, 30, 60), reversed(list(brokers))):
            pipe.feed(values[start : start + 30])
            reader.run("poll 1")
            broker.kill()
            if broker is not pipe.broker:
                reader.run("poll 29")
            broker.start()
            brokers.wait_healthy()
        assert client.results() == ["OK"], client.process.tail()
        pipe.expect(values)
        for broker in brokers:  # two of them tunnel the connection to the coordinator
            pipe.broker = broker
            doomed = pipe.client()
            doomed.run("begin", "send x")
            doomed.process.kill()
            values.append(".")
            pipe.expect(values)
