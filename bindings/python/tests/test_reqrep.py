# SPDX-License-Identifier: Apache-2.0
"""Tests request/reply: servers, futures, threads, asyncio and closing."""

import asyncio
import concurrent.futures
import functools
import itertools
import signal
import threading
from unittest import mock

from support import TIMEOUT, BusTest, harness, in_thread, shmbus


class RequestTest(BusTest):
    def requester(self):
        requester = shmbus.Requester(self.topic, self.config())
        self.addCleanup(requester.close)
        return requester

    def responder(self):
        responder = shmbus.Responder(self.topic, self.config())
        self.addCleanup(responder.close)
        return responder

    def serve(self, handler):
        """Starts a server, and returns a requester."""
        server = shmbus.Server(self.topic, self.config())
        running = in_thread(server.run, handler)
        self.addCleanup(running.result, TIMEOUT)
        self.addCleanup(server.close)
        return self.requester()

    def test_a_requester_opens_before_its_service_exists(self):
        self.topic += ".service"
        early = self.requester()
        with self.raises("NO_RESPONDERS", "does not exist.*has not run"):
            early.request("a", timeout=TIMEOUT)

        self.serve(shmbus.Message.value)
        self.assertEqual(early.request("b", timeout=TIMEOUT).value(), b"b")

    def test_a_stop_ends_a_server_that_lost_busd_while_it_read_the_earlier_replies(self):
        server = shmbus.Server(self.topic, self.config({"request.timeout.ms": 900000}))
        self.addCleanup(server.close)
        self.addCleanup(self.bus.start)

        self.bus.busd.signal(signal.SIGSTOP)
        self.bus.busd.wait_stopped()
        running = in_thread(server.run, shmbus.Message.value)
        concurrent.futures.wait([running], 0.2)  # its first poll queries busd meanwhile
        self.bus.kill()

        server.stop()
        running.result(TIMEOUT)

    def test_a_server_survives_errors_and_malformed_requests(self):
        requester = self.serve(lambda request: b"%d" % (6 // int(request.value())))
        with self.assertLogs("shmbus", "ERROR") as logs:
            self.fill(b"1")
            with self.raises("REMOTE_ERROR", "^ZeroDivisionError"):
                requester.request("0", timeout=TIMEOUT)
        self.assertIn("not a request", logs.output[0])
        self.assertEqual(requester.request("2", timeout=None).value(), b"3")

    def test_a_server_reads_many_headers_in_linear_time(self):
        requester = self.serve(lambda request: b"%d" % request.headers().count(("", b"")))
        reply = requester.request("v", headers=[("", b"")] * 300000, timeout=TIMEOUT)
        self.assertEqual(reply.value(), b"300000")

    def test_threads_and_tasks_share_a_requester(self):
        requester = self.serve(shmbus.Message.value)

        def call(values):
            return [requester.request(value, timeout=TIMEOUT).value() for value in values]

        async def call_async(values):
            calls = (requester.request_async(value, timeout=TIMEOUT) for value in values)
            return [reply.value() for reply in await asyncio.gather(*calls)]

        values = [[b"%d.%d" % (i, j) for j in range(100)] for i in range(4)]
        threads = [in_thread(call, each) for each in values[1:]]
        first = asyncio.run(call_async(values[0]))
        self.assertEqual([first] + [thread.result(TIMEOUT) for thread in threads], values)

    def test_a_reply_wakes_only_its_own_thread(self):
        responder, consumer, requester = self.responder(), self.reader(), self.requester()
        count, call = 16, functools.partial(requester.request, timeout=None)
        sleeps = mock.patch.object(requester, "_sleep", wraps=requester._sleep)

        # With so long a slice, only a notification ends a sleep.
        with mock.patch("shmbus._reqrep.WAIT_SLICE_MS", int(TIMEOUT * 2000)), sleeps as sleep:
            calls = [in_thread(call, str(n)) for n in range(count)]
            for request in self.read(consumer, count):
                responder.reply(request, request.value())
                reply = calls[int(request.value())].result(TIMEOUT)
                self.assertEqual(reply.value(), request.value())

        self.assertLess(sleep.call_count, 3 * count)

    def test_a_timeout_includes_the_wait_for_another_thread(self):
        self.topic += ".service"
        requester = self.requester()

        def is_overdue():
            try:
                requester.request(timeout=0.01)
            except shmbus.TimedOutError as error:
                return "another thread" in str(error) and "has not run" in str(error)

        # The first request waits for busd, and keeps the requester to itself meanwhile.
        with self.bus.paused():
            first = in_thread(lambda: requester.request(timeout=None))
            harness.until(is_overdue, "a request that gives up")
            self.assertFalse(first.done())
        self.assertIsInstance(first.exception(TIMEOUT), shmbus.NoRespondersError)

    def test_a_callback_may_wait_for_another_future(self):
        is_added, chained = threading.Event(), concurrent.futures.Future()
        requester = self.serve(lambda request: is_added.wait(TIMEOUT) and request.value())

        def chain(first):
            second = requester.submit(first.result().value() + b"b", timeout=TIMEOUT)
            concurrent.futures.wait([second], TIMEOUT)
            chained.set_result(second.done() and second.result().value())

        first = requester.submit("a", timeout=TIMEOUT)
        first.add_done_callback(lambda _: 1 / 0)
        first.add_done_callback(chain)
        with self.assertLogs("concurrent.futures", "ERROR"):
            is_added.set()
            self.assertEqual(chained.result(2 * TIMEOUT), b"ab")

        first.add_done_callback((called := []).append)
        self.assertEqual(called, [first])

    def test_replies_in_any_order(self):
        responder, consumer, requester = self.responder(), self.reader(), self.requester()
        answered = requester.submit("late", timeout=TIMEOUT)
        (late,) = self.read(consumer, 1)
        responder.reply(late)
        answered.result(TIMEOUT)

        futures = [requester.submit("v", "k", headers={"h": "1"}, timeout=None) for _ in range(3)]
        requests = self.read(consumer, 3)
        self.assertEqual((requests[0].key(), requests[0].headers()[0]), (b"k", ("h", b"1")))

        responder.reply(late, "ignored")
        responder.reply(requests[2], "third", headers={"h": "2"})
        reply = futures[2].result(TIMEOUT)
        self.assertEqual((reply.value(), reply.headers()[0]), (b"third", ("h", b"2")))

        responder.reply_error(requests[1], "a\0b\udc80")
        with self.raises("REMOTE_ERROR", r"^a b\?$"):
            futures[1].result(TIMEOUT)
        self.assertEqual([each.offset() for each in self.reader().consume(1, TIMEOUT)], [1])

        requester.close()
        responder.close()
        for call in futures[0].result, requester.request, lambda: responder.reply(late):
            with self.raises("WRONG_STATE", "closed"):
                call()

    def test_each_reply_names_the_highest_request_before_it_in_the_log(self):
        """After a crash, only that shows which requests have lost their overwritten replies."""
        threads, rounds, value = 8, 6, bytes(300000)  # so large that a reply releases the GIL
        self.admin.create_topic(f"{self.topic}.replies", 1, memory_bytes="32m")
        responder, requester, reader = self.responder(), self.requester(), self.reader()
        futures = [requester.submit("", timeout=TIMEOUT) for _ in range(threads * rounds)]
        requests, barrier = self.read(reader, len(futures)), threading.Barrier(threads)

        def reply(first):
            for request in requests[first::threads]:
                barrier.wait(TIMEOUT)
                responder.reply(request, value)

        for future in [in_thread(reply, first) for first in range(threads)] + futures:
            future.result(TIMEOUT)

        reader.assign([f"{self.topic}.replies"])
        replies = [dict(reply.headers()) for reply in self.read(reader, len(futures))]
        answered = [each["bus_receipt"][4:12] for each in replies]
        priors = [each["bus_prior"] for each in replies[1:]]
        self.assertEqual(priors, list(itertools.accumulate(answered[:-1], max)))

    def test_closing_a_responder_reports_undelivered_replies(self):
        responder = shmbus.Responder(self.topic, self.config({"direct": "never"}))
        reader, requester = self.reader(), self.requester()
        answered = requester.submit(timeout=None)
        responder.reply(reader.poll(TIMEOUT))  # the first reply waits for a producer id
        answered.result(TIMEOUT)

        requester.submit(timeout=None)
        request = reader.poll(TIMEOUT)

        with self.bus.paused():
            responder.reply(request)
            with self.raises("TIMED_OUT"):
                responder.close(0.01)
        responder.close()

    def test_closing_a_requester_logs_no_failure(self):
        """A request may have its reply before busd has acknowledged it, or may not matter."""
        self.responder()
        requester = shmbus.Requester(self.topic, {**self.config(), "direct": "never"})
        requester.submit(timeout=None)

        with mock.patch("logging.Logger.handle") as handle, self.bus.paused():
            requester.submit(timeout=None)
            requester.close()
        messages = [call.args[0].getMessage() for call in handle.call_args_list]
        self.assertEqual([text for text in messages if "have failed" in text], [])

    def test_a_forked_child_cannot_reply(self):
        self.run_program(
            *self.script(
                """
                import os
                responder = shmbus.Responder(topic)
                if os.fork() == 0:
                    try:
                        responder.reply(shmbus.Message(topic))
                    except shmbus.Error as error:
                        assert error.name == "WRONG_STATE"
                    else:
                        raise AssertionError("the child has replied")
                    responder.close()
                else:
                    assert os.wait()[1] == 0
                """
            )
        )
