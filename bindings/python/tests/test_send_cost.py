# SPDX-License-Identifier: Apache-2.0
"""Tests what a send costs in flushes, page faults and switches of the GIL, and what it still
guarantees. The fault shim counts, delays or fails the system calls of a child process
or of busd."""

import itertools
import logging
import operator
import os
import pathlib
import re
import resource
import signal
import subprocess
import textwrap
import time

import pytest
from support import PACKAGE_PATH, TIMEOUT, BusTest, harness, in_thread, shmbus

import web  # support.py has set the path

HOUR_MS = 3600000
BEFORE_MAX = "message.timestamp.before.max.ms"
COMPACTED = {"cleanup.policy": "compact"}
FRAME_BYTES = 2 << 20
LARGE = {"max.message.bytes": "32m", "segment.bytes": "128m"}
COUNT_FLUSHES = "before:fdatasync@.log:1+:delay:0"
FAIL_FLUSHES = "before:fdatasync@.log:1+:EIO"

# With this threshold, glibc returns each large block to the kernel, as other allocators always do.
RETURN_MEMORY = {"MALLOC_MMAP_THRESHOLD_": "1000000", "MALLOC_TRIM_THRESHOLD_": "1000000"}


class ChildTest(BusTest):
    settings = {"flush.interval.ms": 3600000, "append.lock.timeout.ms": 500}

    def child_environment(self, fault, when=None):
        (self.bus.directory / "faults").write_text("")
        paths = {"PYTHONPATH": PACKAGE_PATH, "BUS_SOCKET": str(self.bus.socket)}
        return {**self.bus.environment(fault, when=when), **paths, **RETURN_MEMORY}

    def run_child(self, code, fault=None, status=0, when=None):
        """Runs a script that has a `producer` with the default settings."""
        prologue = "import os, resource, sys, threading\nproducer = shmbus.Producer()\n"
        command = self.script(prologue + textwrap.dedent(code))
        options = {"env": self.child_environment(fault, when), "timeout": 5 * TIMEOUT}

        done = subprocess.run(command, capture_output=True, text=True, **options)
        self.assertEqual(done.returncode, status, done.stderr)
        return done

    def fault_count(self):
        return len((self.bus.directory / "faults").read_text().splitlines())

    def durable_count(self):
        return len(self.bus.busctl("consume", "-e", "--durable", self.topic).stdout.split())


class TableFlushTest(ChildTest):
    PUTS = """
        import asyncio
        async def main():
            puts = (table.put_async(str(n), b"") for n in range(200))
            errors = await asyncio.gather(*puts, return_exceptions=True)
            print(errors.count(None))
        table = shmbus.Table(topic + "-table", {"delivery.timeout.ms": %d})
        asyncio.run(main())
        """

    def test_concurrent_puts_share_flushes(self):
        done = self.run_child(self.PUTS % 120000, "before:fdatasync@.log:1+:delay:20")
        self.assertEqual(done.stdout, "200\n")
        self.assertIn(self.fault_count(), range(1, 100))

    def test_each_put_learns_of_a_failed_flush(self):
        self.assertEqual(self.run_child(self.PUTS % 1000, FAIL_FLUSHES).stdout, "0\n")


class FlushTest(ChildTest):
    STREAM = textwrap.dedent(
        """
        for _ in range(20):
            producer.produce(topic, b"a")
            producer.produce_many(topic, [b"b", b"c"])
            while len(producer):
                producer.poll(0)
        """
    )
    SIGTERM = "os.kill(os.getpid(), 15); threading.Event().wait()"

    def test_a_stream_is_flushed_once_at_its_end(self):
        endings = {
            "assert producer.flush() == 0; os.kill(os.getpid(), 9)": -signal.SIGKILL,
            "producer.close_topic(topic); producer.close()": 0,
            "pass": 0,
            "os._exit(0)": 0,
            self.SIGTERM: -signal.SIGTERM,
        }

        for ending, status in endings.items():
            with self.subTest(ending):
                self.topic = self.create_topic()
                done = self.run_child(self.STREAM + ending, COUNT_FLUSHES, status)
                found = done.stderr, self.fault_count(), self.durable_count()
                self.assertEqual(found, ("", 1, 60))

    def test_only_a_callback_causes_a_flush_and_a_kill_loses_nothing(self):
        awaited = "producer.produce(topic, b'd', on_delivery=print); producer.poll(None)"
        code = self.STREAM + awaited + self.STREAM + "os.kill(os.getpid(), 9)"
        self.run_child(code, COUNT_FLUSHES, -signal.SIGKILL)
        found = self.fault_count(), self.durable_count(), len(self.values())
        self.assertEqual(found, (1, 61, 121))

    def test_every_ending_reports_a_failed_flush(self):
        endings = {
            "producer.flush()": 1,
            "producer.produce(topic, on_delivery=print); producer.poll(None); producer.close()": 1,
            "producer.close_topic(topic); producer.close()": 1,
            "pass": 0,
            "os._exit(0)": 0,
        }

        for ending, status in endings.items():
            with self.subTest(ending):
                self.topic = self.create_topic()
                said = self.run_child(self.STREAM + ending, FAIL_FLUSHES, status).stderr
                self.assertRegex(said, rf"(Error|has lost records).*{self.topic}-0")

    def test_deleting_the_topic_fails_no_record_that_was_in_it(self):
        ending = "shmbus.AdminClient().delete_topic(topic); producer.close()"
        self.assertEqual(self.run_child(self.STREAM + ending).stderr, "")

    def test_a_flush_times_out_while_the_disk_hangs(self):
        ending = "assert producer.flush(0.01) > 0; os.kill(os.getpid(), 9)"
        self.run_child(self.STREAM + ending, "before:fdatasync:1:delay:60000", -signal.SIGKILL)

    def test_busctl_flushes_once(self):
        command = [harness.BUILD / "tools/busctl/busctl", "produce", self.topic]
        env, reader = self.child_environment(COUNT_FLUSHES), self.reader()

        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, env=env) as busctl:
            for _ in range(20):
                busctl.stdin.write(b"line\n")
                self.read(reader, 1)
        self.assertEqual((busctl.returncode, self.fault_count(), self.durable_count()), (0, 1, 20))


class OwnFlushTest(ChildTest):
    """A lone send() or put() flushes on the thread that has called it."""

    WRITES = (
        "write = lambda: producer.send(topic, b'a')",
        "table = shmbus.Table(topic + '-table'); write = lambda: table.put('k', b'a')",
    )

    def run_each(self, code, fault, when):
        """Runs a script once for each way to define write(). Returns the outputs."""
        outputs = []
        for definition in self.WRITES:
            self.topic = self.create_topic()
            done = self.run_child(definition + textwrap.dedent(code), fault, when=when)
            outputs.append(done.stdout)
        return outputs

    def test_other_threads_run_and_write_during_the_flush(self):
        """The second write finds the flush running, and needs another one."""
        hangs, log = self.bus.directory / "hangs", self.bus.directory / "faults"
        code = f"""
            import pathlib
            hangs, log = pathlib.Path({str(hangs)!r}), pathlib.Path({str(log)!r})
            def until(condition):
                while not condition():
                    threading.Event().wait(0.001)

            write(), write()
            reader = shmbus.Subscriber("^" + topic)
            hangs.touch()
            threads = [threading.Thread(target=write) for _ in range(2)]
            for thread in threads:
                thread.start()
                reader.poll()
                until(log.read_text)
            print([thread.is_alive() for thread in threads])

            hangs.unlink()
            [thread.join() for thread in threads]
        """
        outputs = self.run_each(code, "before:fdatasync@.log:1+:hold", hangs)
        self.assertEqual(outputs, ["[True, True]\n"] * 2)

    def test_a_signal_in_the_flush_is_no_failure_of_the_disk(self):
        """Unlike those of libbus, the thread in send() gets signals. FUSE then returns EINTR."""
        code = 'print([producer.send(topic, b"x").offset for _ in range(5)])'
        done = self.run_child(code, "before:fdatasync@.log:2:EINTR")
        self.assertEqual((done.stdout, self.fault_count()), ("[0, 1, 2, 3, 4]\n", 1))

    def test_a_failed_flush_is_raised(self):
        fails = self.bus.directory / "fails"
        code = f"""
            write(), write()
            open({str(fails)!r}, "w").close()
            try:
                write()
            except shmbus.Error as error:
                print(topic in str(error))
            os.unlink({str(fails)!r})
        """
        self.assertEqual(self.run_each(code, FAIL_FLUSHES, fails), ["True\n"] * 2)


class LargeRecordTest(ChildTest):
    def test_a_frame_faults_no_buffer(self):
        code = """
            producer, frame, faults = shmbus.Producer({settings}), memoryview(b"x" * {size}), []
            for n in range({count}):
                send = producer.send if n % 2 else producer.produce
                before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
                send(topic, frame[n % 3 * 100000 :], b"key", headers=dict(n=b"1"))
                faults.append(resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before)
            print(sorted(faults[-9:])[4])
        """
        cases = [
            ({"memory_bytes": "24m"}, {}, 50),
            ({"config": LARGE}, {"acks": 1}, 10),
            ({"config": LARGE}, {"compression.type": "zstd"}, 10),
        ]

        for options, settings, count in cases:
            with self.subTest(options=options, settings=settings):
                self.topic = self.create_topic(**options)
                done = self.run_child(code.format(settings=settings, size=FRAME_BYTES, count=count))
                self.assertLess(int(done.stdout), FRAME_BYTES / resource.getpagesize() / 4)
                self.admin.delete_topic(self.topic)

    def test_every_path_keeps_the_record(self):
        values = [os.urandom(size) for size in (9, 65536, 262144, 600001, 9, FRAME_BYTES + 1)]
        stamped = {**LARGE, "message.timestamp.type": "LogAppendTime"}
        topics = {"memory_bytes": "64m"}, {"config": LARGE}, {"config": stamped}

        for options, settings in itertools.product(topics, ({"linger.ms": 5}, {"direct": "never"})):
            with self.subTest(options=options, settings=settings):
                self.topic = self.create_topic(**options)
                with self.producer(settings) as producer:
                    producer.produce_many(self.topic, values)
                    producer.send(self.topic, values[3], b"key", headers={"h": values[2]})
                    producer.send(self.topic, b"small", values[5])

                *plain, full, keyed = self.read(self.reader({"check.crcs": True}), len(values) + 2)
                self.assertTrue([each.value() for each in plain] == values)
                found = full.key(), full.value(), full.headers(), keyed.key()
                self.assertTrue(found == (b"key", values[3], [("h", values[2])], values[5]))
                self.admin.delete_topic(self.topic)

    def test_a_slow_copy_of_a_changing_frame_is_neither_evicted_nor_corrupt(self):
        self.topic, rival = self.create_topic(config=LARGE), self.producer()
        rival.send(self.topic, b"first")
        code = """
            frame = bytearray(12 << 20)
            sender = threading.Thread(target=producer.send, args=(topic, frame))
            sender.start()
            while sender.is_alive():
                frame[-8:] = os.urandom(8)
                sender.join(0.005)
        """
        (self.bus.directory / "faults").write_text("")
        child = in_thread(self.run_child, code, "before:pwrite@.log:1+:delay:25")
        harness.until(self.fault_count, "the start of the copy")
        rival.send(self.topic, b"last")
        child.result()

        messages = self.read(self.reader({"check.crcs": True}), 3)
        self.assertEqual([len(each.value()) for each in messages], [5, 12 << 20, 4])
        self.assertNotIn("evicted", self.bus.busd.err())


class GilTest(ChildTest):
    def test_a_send_that_does_not_wait_keeps_the_gil(self):
        """Each write takes long enough for the other thread to get the GIL, if that is free."""
        code = """
            def count_turns():
                while True:
                    turns.add(n)
                    threading.Event().wait(0.0001)  # returns the GIL

            producer.send(topic)
            n, turns = 0, set()
            sys.setswitchinterval(1000)
            threading.Thread(target=count_turns, daemon=True).start()
            for n in range(100):
                producer.produce(topic, b"x")
                producer.poll(0)
            print(len(turns))
        """
        self.assertLess(int(self.run_child(code, "before:pwrite@.log:1+:delay:2").stdout), 10)
        self.assertGreater(self.fault_count(), 100)


class ViaBrokerTest(ChildTest):
    """The clients may not append directly. As on most hosts, busd has no cluster.listener."""

    settings = {
        "topic.access.direct": "",
        "flush.interval.ms": HOUR_MS,
        "http.listener": "127.0.0.1:0",
    }

    def open_producer(self, settings=None):
        """Returns a producer whose first record is delivered, so that its window is open."""
        producer = self.producer({"acks": "all", **(settings or {})})
        producer.send(self.topic, b"first", key=b"first")
        return producer


class BrokerBatchTest(ViaBrokerTest):
    COUNT = 1000
    INVALID = 100, 500, 501, 999

    def produce_all(self, producer, **invalid):
        """Queues records while busd does not respond, so that most of them share a batch. Those in
        INVALID get the options `invalid`. Returns the name of the error or the offset of each."""
        results = []

        def on_delivery(error, message):
            results.append((message.value(), error.name if error else message.offset()))

        with self.bus.paused():
            for number in range(self.COUNT):
                options = {"key": b"k", "headers": {"n": b"%d" % number}}
                options.update(invalid if number in self.INVALID else {})
                producer.produce(self.topic, b"%d" % number, on_delivery=on_delivery, **options)

        with self.assertLogs("shmbus", "WARNING") as logs:
            self.assertEqual(producer.flush(), 0)
            logging.getLogger("shmbus").warning("end")
        self.assertNotIn("records are waiting", str(logs.output))
        self.assertEqual([int(value) for value, _ in results], list(range(self.COUNT)))
        return [result for _, result in results]

    def expect_only_invalid_to_fail(self, results, error):
        valid = [number for number in range(self.COUNT) if number not in self.INVALID]
        self.assertEqual([results[number] for number in self.INVALID], [error] * len(self.INVALID))
        self.assertEqual([results[number] for number in valid], list(range(1, len(valid) + 1)))

        stored = self.read(self.reader(), len(valid) + 1)[1:]
        self.assertEqual([int(message.value()) for message in stored], valid)
        self.assertEqual([int(dict(message.headers())["n"]) for message in stored], valid)

    def test_records_that_wait_share_a_batch(self):
        producer = self.open_producer()
        self.assertEqual(self.produce_all(producer), list(range(1, self.COUNT + 1)))
        self.assertLess(producer.counters()["batches"], self.COUNT / 5)

    def test_the_send_of_a_record_without_a_key_fails(self):
        self.topic = self.create_topic(config=COMPACTED)
        producer = self.open_producer()
        with self.raises("INVALID_RECORD", "every record needs a key"):
            producer.produce(self.topic, b"a")

        self.admin.alter_topic(self.topic, {"cleanup.policy": "delete"})
        producer.send(self.topic, b"b")
        self.assertEqual(self.values(), [b"first", b"b"])

    def test_a_record_fails_alone_after_its_topic_has_become_compacted(self):
        producer = self.open_producer()
        self.admin.alter_topic(self.topic, COMPACTED)
        self.expect_only_invalid_to_fail(self.produce_all(producer, key=None), "INVALID_RECORD")

    def test_a_record_fails_alone_for_its_timestamp(self):
        late_ms = int(time.time() * 1000) + 2 * HOUR_MS
        for settings in {}, {"acks": 1}:
            for limit, timestamp in ("before", 1), ("after", late_ms):
                with self.subTest(settings=settings, limit=limit):
                    config = {f"message.timestamp.{limit}.max.ms": HOUR_MS}
                    self.topic = self.create_topic(config=config)
                    results = self.produce_all(self.open_producer(settings), timestamp=timestamp)
                    self.expect_only_invalid_to_fail(results, "INVALID_TIMESTAMP")

    def test_a_record_fails_alone_after_a_limit_for_timestamps_has_fallen(self):
        old_ms = int(time.time() * 1000) - 2 * HOUR_MS
        for settings in {}, {"acks": 1}, {"compression.type": "zstd"}:
            with self.subTest(settings):
                self.topic = self.create_topic(config={BEFORE_MAX: 3 * HOUR_MS})
                producer = self.open_producer({"batch.size": 2000, **settings})
                self.admin.alter_topic(self.topic, {BEFORE_MAX: HOUR_MS})
                results = self.produce_all(producer, timestamp=old_ms)
                self.expect_only_invalid_to_fail(results, "INVALID_TIMESTAMP")

    def test_a_record_fails_alone_if_busd_restarts_before_it_responds(self):
        self.topic = self.create_topic(config={BEFORE_MAX: HOUR_MS})
        producer = self.open_producer({"linger.ms": HOUR_MS // 100})
        with self.bus.paused():
            for timestamp in None, 1, None:
                producer.produce(self.topic, b"%r" % timestamp, timestamp=timestamp)
            self.assertGreater(producer.flush(0.1), 0)
            self.bus.kill()
            self.bus.start()

        with self.assertRaisesRegex(shmbus.Error, "the timestamp is older"):
            producer.flush()
        self.assertEqual(self.values(), [b"first", b"None", b"None"])

    def test_a_lower_size_limit_fails_no_record_that_fits(self):
        producer = self.open_producer({"batch.size": 2000})
        self.admin.alter_topic(self.topic, {"max.message.bytes": 1000})
        self.assertEqual(self.produce_all(producer), list(range(1, self.COUNT + 1)))


class BrokerFlushTest(ViaBrokerTest):
    """Each test has a busd of its own, whose flushes of the topic's log it can count."""

    def setUp(self):
        super().setUp()
        self.restart()

    def restart(self, action="delay:0", when=None):
        """Starts a busd that applies `action` to these flushes, and kills the previous one."""
        self.bus.kill()
        (self.bus.directory / "faults").write_text("")
        fault = f"before:fdatasync@/{self.topic}-0/0:1+:{action}"
        self.bus.start(env=self.bus.environment(fault, when=when))

    def query_counts(self):
        """Returns how many queries about a flush busd has answered, and how many with an error."""
        text = web.get(self.bus, "/metrics").body.decode()
        return [
            sum(map(int, re.findall(rf'^shmbus_{name}{{.*"ResolveAppends".*}} (\d+)', text, re.M)))
            for name in ("request_duration_seconds_count", "request_errors_total")
        ]

    def stream(self, count=20, settings=None):
        """Returns a producer that has sent records one by one. Each was visible before the next."""
        producer = self.producer({"acks": "all", **(settings or {})})
        reader = self.consumer()
        reader.assign([self.at(self.admin.watermarks(self.topic, 0)[1])])
        for _ in range(count):
            producer.produce(self.topic, b"a")
            self.read(reader, 1)

        harness.until(lambda: len(producer) == 0, "the reports")
        return producer

    def test_a_stream_is_flushed_once_at_its_end(self):
        def close_topic(producer):
            producer.close_topic(self.topic)
            producer.flush()

        def poll_flush(producer):
            harness.until(lambda: producer.flush(0) == 0, "the flush")

        endings = shmbus.Producer.flush, shmbus.Producer.close, close_topic, poll_flush
        for count, ending in enumerate(endings):
            with self.subTest(ending.__name__):
                producer = self.stream()
                self.assertEqual((self.fault_count(), self.durable_count()), (count, 20 * count))
                ending(producer)
                self.assertEqual(self.fault_count(), count + 1)
                self.assertEqual(self.durable_count(), 20 * count + 20)

    def test_a_flush_covers_records_that_are_not_acknowledged_yet(self):
        for count, closes_topic in enumerate((False, True), 1):
            producer = self.stream(1)
            self.assertEqual(producer.flush(), 0)
            with self.bus.paused():
                producer.produce(self.topic, b"b")
                if closes_topic:
                    producer.close_topic(self.topic)
                self.assertGreater(producer.flush(0), 0)
            self.assertEqual((producer.flush(), self.durable_count()), (0, 2 * count))

    def test_a_send_and_a_callback_wait_for_the_disk(self):
        producer = self.stream()
        producer.send(self.topic, b"b")
        self.assertEqual(self.durable_count(), 21)

        producer.produce(self.topic, b"c", on_delivery=lambda *_: None)
        self.assertEqual((producer.poll(TIMEOUT), self.durable_count()), (1, 22))

    def test_a_send_to_another_topic_flushes_nothing_else(self):
        producer = self.stream()
        producer.send(self.create_topic(), b"b")
        self.assertEqual(self.fault_count(), 0)

    def test_records_pass_a_flush_that_hangs_and_share_the_next(self):
        hangs = self.bus.directory / "hangs"
        hangs.touch()
        self.restart("hold", when=hangs)
        producer, reader = self.stream(1), self.reader()
        self.addCleanup(hangs.unlink, missing_ok=True)
        self.read(reader, 1)

        for _ in range(20):
            self.assertGreater(producer.flush(0), 0)
            producer.produce(self.topic, b"b")
            self.read(reader, 1)

        hangs.unlink()
        self.assertEqual((producer.flush(), self.durable_count()), (0, 21))

    def test_flush_messages_still_applies(self):
        self.admin.alter_topic(self.topic, {"flush.messages": 10})
        self.stream(25)
        self.assertGreater(self.durable_count(), 25 - 10)

    def test_a_flush_outlasts_a_restart(self):
        producer = self.stream()
        self.bus.kill()
        self.assertGreater(producer.flush(0), 0)
        self.restart()
        self.assertEqual((producer.flush(), self.durable_count()), (0, 20))

    def test_a_flush_times_out_without_busd(self):
        producer = self.stream(1, {"delivery.timeout.ms": 3000})
        self.bus.kill()
        self.addCleanup(self.restart)
        with self.raises("REQUEST_TIMED_OUT", "has not confirmed their flush"):
            producer.flush()

    def test_a_failed_flush_is_reported(self):
        self.restart("EIO")
        producer = self.stream()
        with self.assertRaisesRegex(shmbus.Error, f"{self.topic}-0.*offline"):
            producer.close()

    @pytest.mark.root
    def test_records_that_the_log_has_lost_are_reported(self):
        """Later records take the same offsets, and must not hide the loss."""
        producer = self.stream()
        self.bus.kill()
        for segment in self.bus.partition_dir(self.topic).glob("*.log"):
            segment.write_bytes(bytes(segment.stat().st_size))
        self.bus.remove_shared_memory()
        self.bus.start(preexec=harness.fake_reboot(self.bus.directory))

        producer.produce_many(self.topic, [b"b"] * 30)
        with self.raises("OFFSET_OUT_OF_RANGE", "truncated before the records were flushed"):
            producer.flush()
        self.assertEqual((producer.flush(), self.durable_count()), (0, 30))

    def test_deleting_the_topic_fails_no_record_that_was_in_it(self):
        producer = self.stream()
        self.admin.delete_topic(self.topic)
        self.assertEqual(producer.flush(), 0)

    def test_a_close_after_the_background_flush_needs_no_busd(self):
        producer = self.stream()
        harness.until(lambda: self.query_counts()[0] > 0, "a check for the flush")
        self.assertEqual(self.fault_count(), 0)

        self.open_producer()  # its record stands for the background flush
        harness.until(lambda: operator.gt(*self.query_counts()), "a check that finds the flush")
        self.bus.kill()
        self.addCleanup(self.restart)
        producer.close(TIMEOUT)


class BrokerCallTest(ViaBrokerTest):
    def setUp(self):
        self.topic = self.create_topic() + ".service"
        command = harness.BUILD / "tools/busctl/busctl", "reply", self.topic
        self.server = self.bus.spawn(command, "server", env=self.environment())
        self.addCleanup(self.server.kill)
        self.server.wait_for_line("serving")

    def requester(self, settings=None):
        requester = shmbus.Requester(self.topic, self.config(settings))
        self.addCleanup(requester.close)
        requester.request(b"first", timeout=TIMEOUT)
        return requester

    @staticmethod
    def background_sleeps(pid):
        """Returns how often the threads of a process other than the first have gone to sleep."""
        tasks = pathlib.Path(f"/proc/{pid}/task").iterdir()
        texts = [(task / "status").read_text() for task in tasks if task.name != str(pid)]
        return sum(int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", t, re.M)[1]) for t in texts)

    def test_a_call_wakes_no_other_thread_of_its_caller_or_server(self):
        """Timers wake those threads too, so the limit grows with the time that the calls take."""
        calls, timers_per_second = 3000, 1500
        requester, pids = self.requester(), (os.getpid(), self.server.pid)

        start, before = time.monotonic(), [self.background_sleeps(pid) for pid in pids]
        for _ in range(calls):
            requester.request(b"a", timeout=TIMEOUT)
        sleeps = [self.background_sleeps(pid) - count for pid, count in zip(pids, before)]
        self.assertLess(max(sleeps), calls / 4 + timers_per_second * (time.monotonic() - start))

    def test_a_caller_without_a_timeout_learns_of_a_rejection(self):
        requester = self.requester()
        self.admin.alter_topic(self.topic, {"max.message.bytes": 1000})
        for _ in range(10):
            requester.request(b"a", timeout=TIMEOUT)
        with self.raises("MESSAGE_TOO_LARGE", "has not run"):
            requester.request(bytes(2000), timeout=None)

    def test_the_last_requests_are_accepted_without_another_call(self):
        requester = self.requester()
        for _ in range(10):
            requester.request(b"a", timeout=TIMEOUT)

        def counts():
            rows = self.bus.json("queue", "list")
            return [(row["waiting"], row["running"]) for row in rows if row["queue"] == self.topic]

        harness.until(lambda: counts() == [(0, 0)], "the acceptances", detail=counts)

    def test_a_small_buffer_suffices_for_one_call_at_a_time(self):
        """A reply can overtake the response of busd, which frees the buffer for the next call."""
        requester = self.requester({"buffer.memory": 65536})
        for size in 25000, 65536:
            for _ in range(200):
                requester.request(bytes(size), timeout=TIMEOUT)

    def test_a_close_abandons_no_answered_request(self):
        with self.warns():
            for count in range(20):
                with self.requester() as requester:
                    for _ in range(count):
                        requester.request(b"a", timeout=TIMEOUT)


class CompressionTest(BusTest):
    settings = {"socket.request.max.bytes": 100000}

    def test_a_direct_writer_knows_the_limit_before_its_first_large_record(self):
        """A request at that record would block the event loop while busd hangs."""
        with self.producer({"compression.type": "lz4", "direct": "require"}) as producer:
            producer.send(self.topic, b"small", partition=0)
            with self.bus.paused():
                producer.send(self.topic, bytes(90000), partition=0)
                with self.raises("MESSAGE_TOO_LARGE", "socket.request.max.bytes"):
                    producer.send(self.topic, bytes(110000), partition=0)

            self.bus.busctl("config", "set", "socket.request.max.bytes=200000")
            producer.send(self.topic, bytes(190000), partition=0)
            self.bus.busctl("config", "set", "socket.request.max.bytes=300000")
            self.assertEqual(producer.send(self.topic, bytes(290000), partition=0).offset, 3)
