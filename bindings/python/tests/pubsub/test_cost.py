# SPDX-License-Identifier: Apache-2.0
"""Counts the system calls and the Python calls of publishers and subscribers."""

import pathlib
import re
import shutil
import subprocess
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parent))
from test_pubsub import PubSubTest, harness  # noqa: E402


@unittest.skipUnless(shutil.which("strace"), harness.not_installed("strace"))
class CostTest(PubSubTest):
    def start_traced(self, code, *options):
        """Starts a script. The trace of its main thread is the error output of the process."""
        env = harness.without_leak_check(self.environment())
        command = ["strace", *options, *self.script(code)]
        process = self.bus.spawn(command, "traced", env=env, stdin=subprocess.PIPE)
        self.addCleanup(process.popen.stdin.close)
        return process

    def test_a_new_topic_wakes_only_a_subscriber_that_awaits_one(self):
        code = """
            with shmbus.Subscriber({!r}) as subscriber:
                print("ready", flush=True)
                print(subscriber.poll().value(), flush=True)
        """
        names = self.missing, f"^{self.missing}", self.topic
        *awaiting, served = (
            self.start_traced(code.format(name), "-e", "trace=futex_waitv") for name in names
        )
        for process in *awaiting, served:
            process.wait_for_line("ready")

        def count_wakeups(process):
            """A sleep that a wake-up has ended returns an index, and any other an error."""
            return len(re.findall(r"(?m)\) += \d+$", process.err()))

        def is_woken(process):
            # A subscriber sleeps on two words of its own, and between its pauses on the metadata.
            # Changes without a gap would keep it pausing.
            if re.search(r"\], 3, .*\Z", process.err()):
                self.create_topic()
            return count_wakeups(process) > 0

        for process in awaiting:
            harness.until(lambda: is_woken(process), "a wake-up", detail=process.tail)
        self.assertEqual(count_wakeups(served), 0)

        self.publish(self.missing, "first")
        self.publish(self.topic, "first")
        for process in *awaiting, served:
            self.assertEqual((process.wait(), process.lines()[1:]), (0, ["b'first'"]))

    def test_a_lone_durable_write_flushes_on_its_own_thread(self):
        self.topic = self.create_topic(3)
        for opening, write in (
            ("shmbus.Publisher(topic)", "client.publish('v')"),
            ("shmbus.Publisher(topic)", "client.publish('v', key='k')"),
            ("shmbus.Table(topic + '.table')", "client.put('k', 'v')"),
        ):
            code = f"client = {opening}\nfor _ in range(20): {write}"
            process = self.start_traced(code, "-e", "trace=fdatasync")
            self.assertEqual(process.wait(), 0, process.tail())

            # A flush of busd may come first, and a table's first write has its own thread.
            self.assertGreater(process.err().count("fdatasync("), 10, write)

    def test_a_name_costs_the_same_among_many(self):
        # The subscriber polls, because a call could also leave its work to the next poll. The
        # function under subscribe() runs on the main thread, which is the one that is traced.
        code = """
            import os
            with shmbus.Subscriber(topic) as subscriber:
                for number in range(100, 400):
                    os.write(1, b".")
                    subscriber._consumer._native.assign_add((f"{topic}.{number}",))
                    subscriber.poll(0)
        """
        process = self.start_traced(code, "-s", "1", "-e", "trace=write,sendmsg,sendto")
        self.assertEqual(process.wait(), 0, process.tail())

        steps = process.err().split('write(1, ".", 1)')[1:-1]
        sent = [sum(map(int, re.findall(r"(?m)^send.* = (\d+)$", step))) for step in steps]

        # The median leaves out the steps that have also sent a periodic report.
        early, late = (sorted(part)[len(part) // 2] for part in (sent[:20], sent[-20:]))
        self.assertGreater(early, 0)
        self.assertEqual(early, late)


class CallsTest(PubSubTest):
    def calls_of(self, function, *arguments):
        """Returns the names of the functions that a call runs, including itself."""
        names = []

        def record(frame, event, native):
            if event in ("call", "c_call"):
                names.append(native.__name__ if native else frame.f_code.co_name)

        sys.setprofile(record)
        function(*arguments)
        sys.setprofile(None)
        return names[:-1]

    def test_a_message_costs_one_native_call_on_each_side(self):
        publisher = self.publisher(self.missing)
        messages = iter(self.subscriber(self.missing))

        # The shortest list is that of a call that had no log message or garbage to handle.
        published = [self.calls_of(publisher.publish, b"a") for _ in range(5)]
        received = [self.calls_of(messages.__next__) for _ in range(5)]
        self.assertEqual(min(published, key=len), ["publish", "send"])
        self.assertEqual(min(received, key=len), ["_iterate", "next_message"])

    def test_a_send_logs_what_libbus_has_found(self):
        self.publisher(self.missing, storage="16m")
        with self.warns("memory.bytes"):
            self.producer({"create.topics": "8m"}).send(self.missing)

    def test_a_loop_logs_what_libbus_has_found(self):
        subscriber = self.subscriber(self.topic)
        self.publish(self.topic, *"abcd")
        self.admin.delete_records(self.topic, 0, 2)

        messages = iter(subscriber)
        with self.warns("skipped offsets 0 to 1"):
            self.assertEqual([next(messages).value() for _ in range(2)], [b"c", b"d"])
