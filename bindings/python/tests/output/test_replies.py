# SPDX-License-Identifier: Apache-2.0
"""Tests that a reply depends on the records that its own handler has sent, and on no others."""

import asyncio
import concurrent.futures
import contextlib
import threading

from faulty import FULL, HANG, NEVER_MS, TIMEOUT, FaultyTopicsTest, harness, in_thread, shmbus

FAILED = "failed"


class RepliesTest(FaultyTopicsTest):
    """The value of a request says what its handler does. Each handler returns "done"."""

    def setUp(self):
        super().setUp()
        self.service = self.topic + "-service"
        self.failing = self.failing_topic()
        self.output = self.broker_producer()

    def lose_record(self):
        self.output.produce(self.failing, "lost")
        with self.assertRaises(shmbus.Error):
            self.output.flush()

    def serve(self, handler, concurrency=1, in_loop=False):
        server = shmbus.Server(self.service, self.config())
        if in_loop:
            run = in_thread(asyncio.run, server.run_async(handler, concurrency))
        else:
            run = in_thread(server.run, handler, concurrency)
        self.addCleanup(run.result, TIMEOUT)
        self.addCleanup(server.stop)

    def submit(self, value):
        if not hasattr(self, "requester"):
            self.requester = shmbus.Requester(self.service, self.config())
            self.addCleanup(self.requester.close)

        # The first request can precede the first poll of the server.
        def try_submit():
            with contextlib.suppress(shmbus.NoRespondersError):
                return self.requester.submit(value, timeout=TIMEOUT)

        return harness.until(try_submit, "a server")

    def result(self, future):
        try:
            return future.result().value().decode()
        except shmbus.RemoteError as error:
            self.assertIn("were not stored", str(error))
            return FAILED

    def call(self, value):
        return self.result(self.submit(value))

    def test_only_the_call_that_has_lost_a_record_fails(self):
        def handle(request):
            if request.value() == b"store":
                self.output.produce(self.topic, "safe")
            if request.value() == b"lose":
                self.lose_record()
            else:
                in_thread(self.lose_record).result(TIMEOUT)
            return "done"

        self.serve(handle)
        results = [self.call(value) for value in ("nothing", "store", "lose", "nothing", "store")]
        self.assertEqual(results, ["done", "done", FAILED, "done", "done"])

    def test_a_reply_waits_for_a_topic_that_is_failing(self):
        self.serve(lambda _: self.output.produce_many(self.failing, ["lost"]) or "done")
        self.lose_record()
        self.assertEqual(self.call("lose"), FAILED)

    def test_a_reply_does_not_wait_for_the_records_of_another_thread(self):
        lingering = self.broker_producer({"linger.ms": NEVER_MS})
        lingering.produce(self.failing, "first")
        with self.assertRaises(shmbus.Error):
            lingering.flush()

        lingering.produce(self.failing, "waiting")
        self.serve(lambda _: self.output.produce(self.topic, "safe") or "done")
        self.assertEqual((self.call("store"), len(lingering)), ("done", 1))

    def test_on_a_full_disk_a_reply_waits_only_for_its_own_records(self):
        self.serve(lambda _: self.output.produce(self.topic, "safe") or "done")
        hanging, _ = self.hanging_topic(), self.full_topic()
        self.rules.write_text(f"{FULL};{HANG}")

        self.output.produce(hanging, "stuck")
        self.assertEqual((self.call("store"), self.durable(self.topic)), ("done", ["safe"]))

    def test_the_record_of_a_closed_producer_counts(self):
        def handle(_):
            producer = self.broker_producer()
            producer.produce(self.failing, "lost")
            self.close_quietly(producer)
            return "done"

        self.serve(handle)
        self.assertEqual(self.call("lose"), FAILED)

    def test_tasks_of_one_loop_are_told_apart(self):
        has_begun, has_lost = threading.Event(), concurrent.futures.Future()

        async def lose_in_task():
            self.lose_record()

        async def handle(request):
            if request.value() == b"wait":
                has_begun.set()
                await asyncio.wrap_future(has_lost)
            elif request.value() == b"child":
                await asyncio.gather(lose_in_task())
            else:
                await asyncio.to_thread(self.lose_record)
            return "done"

        self.serve(handle, concurrency=2, in_loop=True)
        waiting = self.submit("wait")
        self.assertTrue(has_begun.wait(TIMEOUT))
        results = [self.call("child"), self.call("thread")]
        has_lost.set_result(None)
        self.assertEqual([*results, self.result(waiting)], [FAILED, FAILED, "done"])

    def test_a_function_and_the_coroutine_that_it_returns_are_one_handler(self):
        async def finish():
            return "done"

        self.serve(lambda _: self.lose_record() or finish(), in_loop=True)
        self.assertEqual(self.call("lose"), FAILED)

    def test_a_bare_responder_counts_the_task_that_replies(self):
        responder = shmbus.Responder(self.service, self.config())
        self.addCleanup(responder.close)
        consumer = self.consumer()
        consumer.assign([self.service])
        futures = [self.submit("lose"), self.submit("nothing")]

        async def handle(request):
            if request.value() == b"lose":
                self.lose_record()
            responder.reply(request, "done")

        async def handle_both():
            await asyncio.gather(*map(handle, self.read(consumer, 2)))

        asyncio.run(handle_both())
        self.assertEqual([self.result(each) for each in futures], [FAILED, "done"])
