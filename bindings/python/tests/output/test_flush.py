# SPDX-License-Identifier: Apache-2.0
"""Tests that flush() means "my earlier records" when threads or tasks share a producer."""

import asyncio
import concurrent.futures
import threading
from unittest import mock

from faulty import TIMEOUT, FaultyTopicsTest, harness, in_thread, shmbus


class SharedProducerTest(FaultyTopicsTest):
    def test_each_thread_learns_of_its_failure_once(self):
        """A flush fails although another thread's flush has raised the error before it began."""
        failing, producer = self.failing_topic(), self.broker_producer()
        threads = [concurrent.futures.ThreadPoolExecutor(1) for _ in range(3)]
        for thread in threads:
            self.addCleanup(thread.shutdown)

        threads[0].submit(producer.produce, failing, "a").result()
        threads[1].submit(producer.produce_many, failing, ["b"]).result()
        for thread in threads[:2]:
            self.assertIsInstance(thread.submit(producer.flush).exception(), shmbus.Error)

        # Later records are not blamed, whether or not their thread has seen the failure.
        for thread in threads:
            thread.submit(producer.produce, self.topic, "c").result()
            self.assertEqual(thread.submit(producer.flush).result(), 0)

    def test_each_task_learns_of_its_failure_once(self):
        failing, producer = self.failing_topic(), self.broker_producer()

        async def request(topic, turn):
            producer.produce(topic, "a")
            async with turn:  # all tasks have sent by the time that the first flush ends
                try:
                    return await asyncio.wait_for(producer.flush_async(), TIMEOUT)
                except shmbus.Error:
                    return "failed"

        async def requests(topic):
            turn = asyncio.Lock()
            return await asyncio.gather(*(request(topic, turn) for _ in range(4)))

        self.assertEqual(asyncio.run(requests(failing)), ["failed"] * 4)
        self.assertEqual(asyncio.run(requests(self.topic)), [0] * 4)

    def test_a_flush_that_has_timed_out_leaves_the_failure_to_the_next(self):
        failing, producer = self.failing_topic(), self.broker_producer()
        producer.send(self.topic, "connected")
        producer.partitions(failing)
        with self.bus.paused():
            producer.produce(self.topic, "a")
            self.assertGreater(producer.flush(0), 0)

        def fail():
            producer.produce(failing, "b")
            producer.flush()

        self.assertIsInstance(in_thread(fail).exception(), shmbus.Error)
        self.assertRaises(shmbus.Error, producer.flush)

    def test_deleted_topics_are_released_beside_flushes(self):
        """A new topic neither waits for the flushes of other threads, nor keeps deleted topics."""
        deleted, new, hanging = self.create_topic(), self.create_topic(), self.hanging_topic()
        with mock.patch.object(shmbus._producer, "TOPICS_BEFORE_RELEASE", 2):
            producer = self.broker_producer()
        producer.send(deleted, "a")
        self.admin.delete_topic(deleted)

        producer.produce(hanging, "b")
        has_begun = threading.Semaphore(0)

        def flush():
            has_begun.release()
            return producer.flush()

        # Each flush leaves libbus now and then, but hardly ever at the same moment as all others.
        flushes = [in_thread(flush) for _ in range(8)]
        for _ in flushes:
            has_begun.acquire()
        in_thread(producer.partitions, new).result(TIMEOUT)
        self.assertEqual(set(producer._native.topics()), {hanging, new})

        self.end_fault()
        for flush in flushes:
            flush.result(TIMEOUT)


class LaterRecordsTest(FaultyTopicsTest):
    def stream(self, producer, callback):
        """Starts a stream, on a disk whose flush takes longer than a slice of flush()."""
        self.bus.stop()
        self.bus.start(env=self.bus.environment("before:fdatasync@.log:1+:delay:250"))
        is_stopped = threading.Event()

        def send():
            while not is_stopped.wait(0.01):
                producer.produce(self.topic, "reading", on_delivery=callback)

        thread = in_thread(send)
        self.addCleanup(thread.result)
        self.addCleanup(is_stopped.set)
        harness.until(lambda: self.admin.watermarks(self.topic, 0)[1] > 0, "the stream")

    def test_a_flush_ends_beside_a_stream(self):
        producer, alarms = self.broker_producer(), self.create_topic()
        self.stream(producer, None)

        producer.produce(alarms, "fire")
        self.assertEqual(producer.flush(TIMEOUT), 0)
        producer.produce(alarms, "flood")
        self.assertEqual(asyncio.run(producer.flush_async(TIMEOUT)), 0)
        self.assertEqual(self.durable(alarms), ["fire", "flood"])

    def test_a_flush_waits_only_for_what_the_callbacks_of_its_records_send(self):
        producer, alarms = self.broker_producer(), self.create_topic()
        self.stream(producer, lambda *_: producer.produce(self.topic, "delivered"))

        def send_next(values):
            if values:
                producer.produce(alarms, values[0], on_delivery=lambda *_: send_next(values[1:]))

        send_next(["a", "b"])
        self.assertEqual(producer.flush(2 * TIMEOUT), 0)
        self.assertEqual(self.durable(alarms), ["a", "b"])
