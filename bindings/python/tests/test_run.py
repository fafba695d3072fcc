# SPDX-License-Identifier: Apache-2.0
"""Tests run() of queues and servers: concurrency, exceptions, and each way of stopping."""

import asyncio
import itertools
import sys
import threading
from unittest import mock

from support import TIMEOUT, BusTest, harness, in_thread, shmbus

CONCURRENCY = 20  # above the default limit of unanswered jobs


def blocking(worker, handler, concurrency):
    worker.run(handler, concurrency=concurrency)


def awaited(worker, handler, concurrency):
    asyncio.run(worker.run_async(handler, concurrency=concurrency))


def plain(function):
    return function


def coroutine(function):
    async def handler(argument):
        return await asyncio.wrap_future(in_thread(function, argument))

    return handler


def wrapped_coroutine(function):
    return lambda argument: coroutine(function)(argument)


def in_task(function):
    async def call(argument):
        return function(argument)

    async def handler(argument):
        return (await asyncio.gather(call(argument)))[0]

    return handler


class RunTest(BusTest):
    def setUp(self):
        super().setUp()
        self.admin.ensure_queue(self.topic, config={"share.retry.backoff.ms": 0})

    def queue(self):
        queue = shmbus.Queue(self.topic, self.config())
        self.addCleanup(queue.close)
        return queue

    def in_each_form(self, test):
        """Calls test(start), where start(worker, function, concurrency) returns a future."""
        for run, wrap in itertools.product(
            (blocking, awaited), (plain, coroutine, wrapped_coroutine)
        ):
            with self.subTest(run=run.__name__, handler=wrap.__name__):
                self.setUp()
                test(lambda worker, function, count: in_thread(run, worker, wrap(function), count))

    def assert_next_job(self, value, deliveries):
        with self.queue() as queue, queue.poll(TIMEOUT) as job:
            self.assertEqual((job.value(), job.deliveries()), (value, deliveries))

    def test_jobs_run_at_once_and_finish_after_a_stop(self):
        def test(start):
            self.fill(*[b"run"] * CONCURRENCY, b"left")
            queue = self.queue()
            barrier = threading.Barrier(CONCURRENCY, queue.stop, TIMEOUT)

            start(queue, lambda _: barrier.wait(), CONCURRENCY).result(TIMEOUT)
            self.assertTrue(queue.closed)
            self.assert_next_job(b"left", 1)

        self.in_each_form(test)

    def test_an_exception_is_logged_and_retries_the_job(self):
        def test(start):
            def handle(job):
                if job.deliveries() == 1:
                    raise KeyError("no address")
                queue.stop()

            self.fill(b"a")
            queue = self.queue()
            with self.assertLogs("shmbus", "ERROR") as logs:
                start(queue, handle, 1).result(TIMEOUT)
            self.assertIn("no address", logs.output[0])

            self.fill(b"b")
            self.assert_next_job(b"b", 1)

        self.in_each_form(test)

    def test_a_generator_and_an_inner_cancellation_are_failures(self):
        def generator():
            yield

        async def cancelled():
            raise asyncio.CancelledError

        for run, fail in itertools.product((blocking, awaited), (generator, cancelled)):
            self.fill(b"a")
            queue = self.queue()

            def handle(job):
                return fail() if job.deliveries() == 1 else queue.stop()

            with self.assertLogs("shmbus", "ERROR"):
                in_thread(run, queue, handle, 1).result(TIMEOUT)

    def test_a_server_answers_at_once_and_after_a_stop(self):
        def test(start):
            def handle(request):
                barrier.wait()
                return b"%d" % (6 // int(request.value()))

            name, config = f"{self.topic}-service", self.config()
            with shmbus.Server(name, config) as server, shmbus.Requester(name, config) as client:
                barrier = threading.Barrier(3, server.stop, TIMEOUT)
                with self.assertLogs("shmbus", "ERROR"):
                    running = start(server, handle, 3)
                    failed, *replies = [client.submit(value, timeout=TIMEOUT) for value in "012"]
                    running.result(TIMEOUT)

                self.assertEqual([each.result().value() for each in replies], [b"6", b"3"])
                self.assertIn("ZeroDivisionError", str(failed.exception()))

        self.in_each_form(test)

    def test_closing_interrupts_no_job(self):
        for run, concurrency in itertools.product((blocking, awaited), (1, 2)):
            self.fill(b"a")
            queue = self.queue()
            in_thread(run, queue, lambda _: queue.close(), concurrency).result(TIMEOUT)
            self.fill(b"b")
            self.assert_next_job(b"b", 1)

    def test_an_exit_in_a_handler_fails_only_its_job(self):
        errors = SystemExit(), SystemExit(2), asyncio.CancelledError(), BaseException()

        def handle(job):
            if job.deliveries() <= len(errors):
                raise errors[job.deliveries() - 1]
            queue.stop()

        # These run on the main thread, where a signal handler could have raised the same.
        wrappers = plain, coroutine, wrapped_coroutine, in_task
        for run, wrap, count in itertools.product((blocking, awaited), wrappers, (1, 2)):
            self.fill(b"a")
            queue = self.queue()
            with self.assertLogs("shmbus", "ERROR") as logs:
                run(queue, wrap(handle), count)
            self.assertEqual(len(logs.output), len(errors), logs.output)
            self.assertRegex(logs.output[0], "(?s)at offset.*SystemExit")

    def test_an_exit_in_a_server_fails_only_its_request(self):
        def test(start):
            name, config = f"{self.topic}-service", self.config()
            with shmbus.Server(name, config) as server, shmbus.Requester(name, config) as client:
                running = start(server, lambda request: request.value() or sys.exit(3), 2)
                with self.assertLogs("shmbus"), self.raises("REMOTE_ERROR", "SystemExit: 3"):
                    client.request(b"", timeout=TIMEOUT)
                self.assertEqual(client.request(b"next", timeout=TIMEOUT).value(), b"next")
            running.result(TIMEOUT)

        self.in_each_form(test)

    def test_an_exit_in_a_loop_of_the_program_is_logged(self):
        self.fill(b"a")
        with self.warns("offset 0.*SystemExit"), self.assertRaises(SystemExit):
            with self.queue().poll(TIMEOUT):
                sys.exit()

    def test_an_exit_in_a_signal_handler_or_a_child_ends_the_run(self):
        code = """
            import asyncio, functools, os, sys
            from signal import SIG_DFL, SIGINT, SIGTERM, default_int_handler, raise_signal, signal

            def exit_once(status, number, frame):
                del frame
                signal(number, SIG_DFL)
                sys.exit(status)

            def terminated(job):
                queue.stop()
                raise_signal(SIGTERM)
            async def in_coroutine(job):
                terminated(job)
            async def in_task(job):
                await asyncio.create_task(in_coroutine(job))
            def with_own_handler(job):
                signal(SIGTERM, lambda *_: (signal(SIGTERM, SIG_DFL), sys.exit(7)))
                terminated(job)
            def like_click(job):
                queue.stop()
                try:
                    raise_signal(SIGINT)
                except KeyboardInterrupt:
                    sys.exit(7)
            def forks(job):
                os.fork() or sys.exit(7)
                os.wait()
                queue.stop()

            signal(SIGINT, default_int_handler)
            for handler in terminated, in_coroutine, in_task, with_own_handler, like_click, forks:
                signal(SIGTERM, functools.partial(exit_once, 7))
                try:
                    (queue := shmbus.Queue(topic)).run(handler)
                except SystemExit as error:
                    print(error.code, flush=True)
            """
        self.fill(b"a")
        done = self.run_program(*self.script(code))
        self.assertEqual(done.stdout, "7\n" * 6, done.stderr)

    def test_ctrl_c_closes_the_queue(self):
        def handle(_):
            queue.stop()  # so that this worker does not get the job again
            raise KeyboardInterrupt

        async def handle_async(job):
            handle(job)

        for handler, count in (handle, 1), (handle, 2), (lambda job: handle_async(job), 2):
            self.fill(b"a")
            queue = self.queue()
            self.assertRaises(KeyboardInterrupt, queue.run, handler, count)
            self.assertTrue(queue.closed)
            self.assert_next_job(b"a", 2)

    def test_a_run_ends_the_thread_of_its_coroutines(self):
        async def handle():
            threads.append(threading.current_thread())
            queue.stop()

        self.fill(b"a")
        queue, threads = self.queue(), []
        queue.run(lambda _: handle())
        harness.until(lambda: not threads[0].is_alive(), "the end of the event loop's thread")

    def test_a_cancellation_during_a_stop_is_raised(self):
        async def work():
            async def handle(_):
                # The run calls stop() again when it begins to wait for its last handlers.
                queue.stop()
                with mock.patch.object(queue._consumer, "stop", running.cancel):
                    await asyncio.Event().wait()

            queue = self.queue()
            running = asyncio.create_task(queue.run_async(handle, concurrency=2))
            await asyncio.wait([running], timeout=TIMEOUT)
            self.assertTrue(running.cancelled() and queue.closed)

        self.fill(b"a")
        asyncio.run(work())
        self.assert_next_job(b"a", 2)

    def test_cancelling_retries_the_running_jobs(self):
        async def work():
            async def handle(_):
                running.cancel()
                await asyncio.Event().wait()

            queue = self.queue()
            self.assertRaisesRegex(RuntimeError, "run_async", queue.run, handle)
            running = asyncio.create_task(queue.run_async(handle))
            await asyncio.wait([running], timeout=TIMEOUT)
            self.assertTrue(running.cancelled() and queue.closed)

        self.fill(b"a")
        asyncio.run(work())
        self.assert_next_job(b"a", 2)

    def cancel_during_handler(self, worker, function):
        """Cancels a run as Ctrl-C does. Its plain handler then returns function(argument)."""

        async def work():
            def handle(argument):
                loop.call_soon_threadsafe(running.cancel)
                harness.until(lambda: worker._runner.consumer.stopped, "the cancellation")
                return function(argument)

            loop = asyncio.get_running_loop()
            running = asyncio.create_task(worker.run_async(handle))
            await asyncio.wait([running], timeout=TIMEOUT)
            self.assertTrue(running.cancelled())

        asyncio.run(work())

    def test_cancelling_accepts_the_job_of_a_function_that_returns(self):
        self.fill(b"a")
        self.cancel_during_handler(self.queue(), lambda _: None)
        self.fill(b"b")
        self.assert_next_job(b"b", 1)

    def test_cancelling_retries_the_job_of_a_function_that_fails(self):
        self.fill(b"a")
        with self.assertLogs("shmbus", "ERROR"):
            self.cancel_during_handler(self.queue(), lambda _: 1 / 0)
        self.assert_next_job(b"a", 2)

    def test_cancelling_sends_the_reply_of_a_function_that_returns(self):
        name, config = f"{self.topic}-service", self.config()
        with shmbus.Server(name, config) as server, shmbus.Requester(name, config) as client:
            running = in_thread(self.cancel_during_handler, server, shmbus.Message.value)
            self.assertEqual(client.request(b"a", timeout=TIMEOUT).value(), b"a")
            running.result(TIMEOUT)

    def test_sigterm_lets_the_jobs_finish(self):
        code = """
            import os, signal, threading
            def handle(job):
                is_running.wait()
                os.kill(os.getpid(), signal.SIGTERM)
                other.join()
                print(job.value().decode())
            async def handle_async(job):
                handle(job)

            is_running, producer = threading.Event(), shmbus.Producer()
            second = shmbus.Queue(topic, group=topic + "-second")
            other = threading.Thread(target=second.run, args=(lambda _: is_running.set(),))
            other.start()
            shmbus.Queue(topic).run(%s)
            assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
            """
        for arguments in "handle", "handle, 4", "handle_async, 4":
            self.fill(arguments)
            done = self.run_program(*self.script(code % arguments))
            self.assertEqual((done.stdout, done.stderr), (arguments + "\n", ""))

    def test_sigterm_keeps_its_other_uses(self):
        code = """
            import os, signal
            def fork(job):
                if os.fork() == 0:
                    signal.raise_signal(signal.SIGTERM)
                    os._exit(0)
                print(os.waitstatus_to_exitcode(os.wait()[1]))
                queue.stop()
            (queue := shmbus.Queue(topic)).run(fork)

            signal.signal(signal.SIGTERM, lambda *_: (print("own"), queue.stop()))
            (queue := shmbus.Queue(topic)).run(lambda _: signal.raise_signal(signal.SIGTERM))
            """
        self.fill(b"a", b"b")
        self.assertEqual(self.run_program(*self.script(code)).stdout, "-15\nown\n")
