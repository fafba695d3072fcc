# SPDX-License-Identifier: Apache-2.0
"""Tests queues: what a `with` statement answers, threads and asyncio."""

import asyncio
import datetime
import time

from support import TIMEOUT, BusTest, in_thread, shmbus


class QueueTest(BusTest):
    def queue(self, **options):
        queue = shmbus.Queue(self.topic, self.config(), **options)
        self.addCleanup(queue.close)
        return queue

    def test_a_with_statement_answers_unless_its_body_has(self):
        self.fill(b"fails once", b"rejected", b"delayed")
        queue, seen = self.queue(), []

        while len(seen) < 4:
            try:
                with queue.poll(TIMEOUT) as job:
                    seen.append((job.value(), job.deliveries()))
                    self.assertTrue(job.locked)
                    job.renew()
                    if job.value() == b"rejected":
                        job.reject()
                    elif job.value() == b"delayed":
                        job.retry(delay=3600)
                    elif job.deliveries() == 1:
                        raise KeyError
            except KeyError:
                pass

        expected = [(b"delayed", 1), (b"fails once", 1), (b"fails once", 2), (b"rejected", 1)]
        self.assertEqual(sorted(seen), expected)
        self.assertFalse(job.locked)

        queue.commit()
        with self.raises("INVALID_RECORD_STATE"):
            job.accept()
        self.assertRaises(ValueError, job.retry, -1)

        queue.close()
        self.fill(b"last")
        self.assertEqual(self.queue().poll(TIMEOUT).value(), b"last")

    def test_a_job_that_is_put_back_uses_up_no_attempt(self):
        self.fill(b"a")
        for _ in range(3):
            with self.queue() as queue, queue.poll(TIMEOUT) as job:
                self.assertEqual(job.deliveries(), 1)
                queue.stop()
                job.put_back()

    def test_a_coroutine_finds_a_waiting_job_without_a_timeout(self):
        async def work(queue):
            self.assertIsNone(await queue.poll_async(0.6))  # it waits on the descriptor
            self.fill(b"first")
            job = await queue.poll_async(TIMEOUT)
            self.assertIsNone(await queue.poll_async(0.05))
            job.accept()
            await queue.commit_async()  # ends the fetch that was waiting

            # On an overloaded machine, the poll may give up on busd, but only after having waited.
            self.fill(b"second")
            start = time.monotonic()
            job = await queue.poll_async(0)
            self.assertTrue(job or time.monotonic() - start >= 0.4)
            (job or await queue.poll_async(TIMEOUT)).accept()

        asyncio.run(work(self.queue()))

    def test_a_timeout_does_not_end_an_asynchronous_iterator(self):
        async def work(jobs):
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(jobs.__anext__(), 0.01)

            self.fill(b"late")
            with await asyncio.wait_for(jobs.__anext__(), TIMEOUT) as job:
                return job.value()

        self.assertEqual(asyncio.run(work(self.queue().__aiter__())), b"late")

    def test_other_threads_answer_while_the_queue_waits(self):
        self.fill(b"a", b"b")
        queue = self.queue(zero_copy=True)
        first, second = queue.consume(2, TIMEOUT)

        waiting = in_thread(next, iter(queue))
        second.accept()
        first.retry()
        again = waiting.result(TIMEOUT)
        queue.close()

        self.assertEqual((again.value(), again.deliveries(), second.value()), (b"a", 2, b"b"))
        with self.assertLogs("shmbus", "WARNING"), again:
            pass

    def test_a_declared_queue_keeps_dead_letters(self):
        with shmbus.AdminClient(self.config()) as admin:
            admin.ensure_queue("mail", topic=self.topic, config={"share.delivery.count.limit": 1})
        self.fill(b"bad")
        self.queue(group="mail").poll(TIMEOUT).retry()

        with shmbus.Queue("mail.dead", self.config()) as letters:
            self.assertEqual(letters.poll(TIMEOUT).value(), b"bad")

    def test_a_dead_letter_has_the_reason(self):
        self.fill(b"bad")
        self.queue().poll(TIMEOUT).reject("no\0address")
        with shmbus.Queue(f"{self.topic}.dead", self.config()) as dead, dead.poll(TIMEOUT) as job:
            self.assertTrue(any(b"no address" in value for _, value in job.headers()))

    def test_each_way_to_fail_gives_a_reason(self):
        class Unprintable(Exception):
            def __str__(self):
                raise ValueError

        def fail(job):
            queue.stop()
            raise KeyError(job.value().decode())

        async def fail_async(job):
            fail(job)

        async def fail_in_executor(job):
            await asyncio.to_thread(fail, job)

        async def fail_in_block():
            async with await queue.poll_async(TIMEOUT):
                raise OSError("a\0b\udc80")

        self.admin.ensure_queue(self.topic, config={"share.retry.backoff.ms": 600000})
        runs = {"plain": (fail, 1), "threads": (fail, 2), "task": (fail_async, 1)}
        for name, arguments in {**runs, "executor": (fail_in_executor, 1)}.items():
            self.fill(name.encode())
            queue = self.queue()
            with self.assertLogs("shmbus", "ERROR"):
                queue.run(*arguments)

        with self.queue() as queue:
            self.fill(b"block", b"unprintable", b"explicit", b"dropped")
            with self.assertRaises(OSError):
                asyncio.run(fail_in_block())
            with self.assertRaises(Unprintable), queue.poll(TIMEOUT):
                raise Unprintable
            queue.poll(TIMEOUT).retry(reason=TimeoutError("slow"))
            with self.assertLogs("shmbus", "WARNING"):
                queue.poll(TIMEOUT)

        expected = [f"KeyError: '{name}'" for name in (*runs, "executor")]
        expected += ["OSError: a b?", "Unprintable", "TimeoutError: slow"]
        expected += ["the worker dropped the job without an answer"]
        self.assertEqual([job.reason for job in self.admin.list_jobs(self.topic)], expected)

    def test_an_admin_client_lists_and_cancels_jobs(self):
        self.admin.ensure_queue(self.topic)
        self.fill(b"a" * 2000)
        with shmbus.Producer(self.config()) as producer:
            later = producer.schedule(self.topic, b"b", delay=3600)

        (waiting,) = self.admin.list_jobs(self.topic, "waiting")
        self.assertEqual((waiting.id, waiting.state, waiting.attempts), ("0:0", "waiting", 0))

        with self.queue() as queue:
            job = queue.poll(TIMEOUT)
            running, scheduled = self.admin.list_jobs(self.topic)
            with self.raises("INVALID_RECORD_STATE", "is running"):
                self.admin.cancel_job(self.topic, running.id)
            job.retry(datetime.timedelta(hours=1))

        self.assertEqual((running.id, running.state, running.attempts), ("0:0", "running", 1))
        self.assertEqual((running.value, running.full_value_size), (b"a" * 1024, 2000))
        self.assertEqual((scheduled.id, scheduled.offset, scheduled.value), (later, -1, b"b"))
        self.assertEqual(self.admin.list_jobs(self.topic, "scheduled", limit=1), [scheduled])
        self.assertRaises(ValueError, self.admin.list_jobs, self.topic, "finished")

        for each in running, scheduled:
            self.admin.cancel_job(self.topic, each.id)
        self.assertEqual(self.admin.list_jobs(self.topic), [])

    def test_a_dropped_job_is_reported_and_retried(self):
        self.fill(b"a")
        queue = self.queue()

        with self.assertLogs("shmbus", "WARNING") as logs:
            queue.poll(TIMEOUT)
        self.assertIn("dropped without an answer", logs.output[0])

        with queue.poll(TIMEOUT) as job:
            self.assertEqual(job.deliveries(), 2)

    def test_a_queue_has_one_name(self):
        with self.assertRaisesRegex(TypeError, "open a Queue for each"):
            shmbus.Queue(["mail", "sms"], self.config())

    def test_stop_ends_a_loop_after_its_job(self):
        self.fill(b"a", b"b")
        with self.queue() as queue:
            for job in queue:
                with job:
                    queue.stop()
            self.assertIsNone(queue.poll())

        with self.queue().poll(TIMEOUT) as job:
            self.assertEqual((job.value(), job.deliveries()), (b"b", 1))

    def test_the_jobs_of_a_pool_outlast_a_stopped_queue(self):
        code = """
            import concurrent.futures, threading
            pool, is_closed = concurrent.futures.ThreadPoolExecutor(1), threading.Event()
            with shmbus.Queue(topic) as queue:
                for job in queue:
                    pool.submit(lambda job: (is_closed.wait(), job.accept()), job)
                    if job.value() == b"b":
                        queue.stop()
            is_closed.set()
            """
        self.fill(b"a", b"b", b"c")
        self.admin.ensure_queue(self.topic, config={"share.retry.backoff.ms": 0})
        self.assertEqual(self.run_program(*self.script(code)).stderr, "")

        with self.queue().poll(TIMEOUT) as job:
            self.assertEqual(job.value(), b"c")

    def test_asyncio(self):
        async def work():
            async with self.queue(group="tasks") as queue:
                self.assertIsNone(await queue.poll_async(0.01))
                asyncio.get_running_loop().call_soon(self.fill, b"a")
                async for job in queue:
                    job.accept()
                    await queue.commit_async()
                    return job.value()

        self.assertEqual(asyncio.run(asyncio.wait_for(work(), TIMEOUT)), b"a")
