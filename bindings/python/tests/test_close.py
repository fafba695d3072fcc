# SPDX-License-Identifier: Apache-2.0
"""Tests what closing commits, and what it reports when the last commit or answer fails."""

import asyncio
import signal
import textwrap

from support import TIMEOUT, BusTest, shmbus

SETTINGS = {"auto.commit.interval.ms": "1h", "default.api.timeout.ms": 100}


class CloseTest(BusTest):
    def busy_member(self, settings=None):
        self.fill(b"a", b"b")
        member = self.member({**SETTINGS, **(settings or {})})
        self.assertTrue(member.poll(TIMEOUT) and member.poll(TIMEOUT))
        return member

    def test_a_failed_commit_is_raised(self):
        member = self.busy_member({"enable.auto.commit": True, "default.api.timeout.ms": "1h"})

        with self.bus.paused():
            for call in (member.commit, member.close):
                with self.raises("TIMED_OUT"):
                    call(timeout=0.01)
        self.assertTrue(member.closed)

    def test_an_asynchronous_commit_without_a_callback_counts(self):
        member = self.busy_member({"enable.auto.commit": False})
        with self.bus.paused(), self.raises("TIMED_OUT"), member:
            member.commit(asynchronous=True)

    def test_a_consumer_keeps_the_exception_in_flight(self):
        member = self.busy_member()
        with self.bus.paused(), self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError):
            with member:
                raise KeyError

    def test_a_producer_keeps_the_exception_in_flight(self):
        producer = self.producer({"linger.ms": "10m"})
        producer.produce(self.topic, b"a")
        self.admin.delete_topic(self.topic)

        with self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError), producer:
            raise KeyError

    def test_a_queue_keeps_the_exception_in_flight(self):
        self.fill(b"a")
        queue = shmbus.Queue(self.topic, config=self.config(SETTINGS))
        job = queue.poll(TIMEOUT)

        with self.bus.paused(), self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError):
            with queue, job:
                raise KeyError

    def test_a_queue_that_has_recovered_closes_cleanly(self):
        self.fill(b"a")
        with shmbus.Queue(self.topic, config=self.config()) as queue:
            queue.poll(TIMEOUT).accept()
            self.fill(b"b")
            queue.poll(TIMEOUT).accept()

            self.bus.kill()
            self.bus.start()
            self.fill(b"c")
            queue.poll(TIMEOUT).accept()


class UnfinishedTest(BusTest):
    """The close after a poll whose message the program may not have finished."""

    def setUp(self):
        super().setUp()
        self.fill(b"a", b"b")

    def next_value(self):
        return self.member().poll(TIMEOUT).value()

    def close_after(self, handle, *, cancels=False):
        """Has a task poll and handle one message, and closes when it has ended or begun to wait."""

        async def read(consumer, has_polled):
            await asyncio.wait_for(consumer.poll_async(), TIMEOUT)
            has_polled.set()
            await handle()

        async def main():
            async with self.member() as consumer:
                has_polled = asyncio.Event()
                task = asyncio.create_task(read(consumer, has_polled))
                await has_polled.wait()
                if cancels:
                    task.cancel()
                    await asyncio.wait([task])

        asyncio.run(main())

    def test_a_task_that_has_finished_repeats_nothing(self):
        async def succeed():
            pass

        self.close_after(succeed)
        self.assertEqual(self.next_value(), b"b")

    def test_a_task_that_closes_repeats_nothing(self):
        async def main():
            consumer = self.member()
            await consumer.poll_async(TIMEOUT)
            await asyncio.wait_for(consumer.close_async(), TIMEOUT)

        asyncio.run(main())
        self.assertEqual(self.next_value(), b"b")

    def test_a_cancelled_task(self):
        self.close_after(lambda: asyncio.Event().wait(), cancels=True)
        self.assertEqual(self.next_value(), b"a")

    def test_a_task_that_still_runs(self):
        self.close_after(lambda: asyncio.Event().wait())
        self.assertEqual(self.next_value(), b"a")

    def test_a_failed_task(self):
        async def fail():
            raise KeyError

        with self.warns("(?s)a task has failed.*KeyError", "gets the records from offset 0 again"):
            self.close_after(fail)
        self.assertEqual(self.next_value(), b"a")

    def test_the_successor_of_a_cancelled_task_gets_its_message(self):
        async def read(consumer):
            await consumer.consume_async(2)
            raise asyncio.CancelledError

        async def main():
            consumer = self.member()
            await asyncio.wait([asyncio.create_task(read(consumer))])
            return (await consumer.poll_async(TIMEOUT)).value()

        self.assertEqual(asyncio.run(main()), b"a")

    def test_a_close_in_a_finally_clause(self):
        consumer = self.member()
        with self.assertRaises(KeyError):
            try:
                raise KeyError(consumer.poll(TIMEOUT))
            finally:
                consumer.close()
        self.assertEqual(self.next_value(), b"a")

    def test_a_consumer_within_an_except_clause_repeats_nothing(self):
        try:
            raise KeyError
        except KeyError:
            with self.member() as consumer:
                consumer.poll(TIMEOUT)
        self.assertEqual(self.next_value(), b"b")

    def test_a_close_in_a_signal_handler(self):
        consumer = self.member()
        previous = signal.signal(signal.SIGUSR1, lambda *_: consumer.close())
        self.addCleanup(signal.signal, signal.SIGUSR1, previous)

        consumer.poll(TIMEOUT)
        signal.raise_signal(signal.SIGUSR1)
        self.assertTrue(consumer.closed)
        self.assertEqual(self.next_value(), b"a")

    def test_a_script_that_repeats_its_only_poll_warns(self):
        prologue = """
            import atexit, sys, threading
            consumer = shmbus.Consumer({"group.id": topic})
            consumer.subscribe([topic])
            assert consumer.poll().offset() == 0
        """
        endings = (
            "pass",
            "atexit.register(consumer.close)",
            "with consumer: sys.exit(0)",
            "wait = lambda _: threading.Event().wait()\n"
            "threading.Thread(target=wait, args=[consumer], daemon=True).start()",
        )
        for ending in endings:
            errors = self.run_program(*self.script(textwrap.dedent(prologue) + ending)).stderr
            self.assertEqual(errors.count("gets the records from offset 0 again"), 1, ending)

        closes = textwrap.dedent(prologue) + "consumer.close()"
        self.assertEqual(self.run_program(*self.script(closes)).stderr, "")

    def test_a_close_at_the_exit(self):
        code = """
            import atexit, sys
            consumer = shmbus.Consumer({"group.id": topic, "auto.offset.reset": "earliest"})
            atexit.register(consumer.close)
            consumer.subscribe([topic])
            assert consumer.poll()
            sys.exit()
        """
        self.run_program(*self.script(code))
        self.assertEqual(self.next_value(), b"a")
