# SPDX-License-Identifier: Apache-2.0
"""Tests what a send costs in flushes, page faults and switches of the GIL, and what it still
guarantees. The fault shim counts, delays or fails the system calls of a child process."""

import itertools
import os
import resource
import signal
import subprocess
import textwrap

from support import PACKAGE_PATH, TIMEOUT, BusTest, harness, in_thread

FRAME_BYTES = 2 << 20
LARGE = {"max.message.bytes": "32m", "segment.bytes": "128m"}
COUNT_FLUSHES = "before:fdatasync@.log:1+:delay:0"
FAIL_FLUSHES = "before:fdatasync@.log:1+:EIO"

# With this threshold, glibc returns each large block to the kernel, as other allocators always do.
RETURN_MEMORY = {"MALLOC_MMAP_THRESHOLD_": "1000000", "MALLOC_TRIM_THRESHOLD_": "1000000"}


class ChildTest(BusTest):
    settings = {"flush.interval.ms": 3600000, "append.lock.timeout.ms": 500}

    def child_environment(self, fault):
        (self.bus.directory / "faults").write_text("")
        paths = {"PYTHONPATH": PACKAGE_PATH, "BUS_SOCKET": str(self.bus.socket)}
        return {**self.bus.environment(fault), **paths, **RETURN_MEMORY}

    def run_child(self, code, fault=None, status=0):
        """Runs a script that has a `producer` with the default settings."""
        prologue = "import os, resource, sys, threading\nproducer = shmbus.Producer()\n"
        command = self.script(prologue + textwrap.dedent(code))
        options = {"env": self.child_environment(fault), "timeout": 5 * TIMEOUT, "text": True}

        done = subprocess.run(command, capture_output=True, **options)
        self.assertEqual(done.returncode, status, done.stderr)
        return done

    def fault_count(self):
        return len((self.bus.directory / "faults").read_text().splitlines())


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

    def durable_count(self):
        return len(self.bus.busctl("consume", "-e", "--durable", self.topic).stdout.split())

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
