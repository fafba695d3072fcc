# SPDX-License-Identifier: Apache-2.0
"""Tests the awaitable sends, flushes, commits and closes."""

import asyncio
import functools

import pytest
from support import TIMEOUT, BusTest, shmbus


def in_loop(test):
    return functools.wraps(test)(lambda self: asyncio.run(asyncio.wait_for(test(self), TIMEOUT)))


async def start(*coroutines):
    """Returns tasks that have run until their first wait."""
    tasks = [asyncio.ensure_future(each) for each in coroutines]
    await asyncio.wait(tasks, timeout=0)
    return tasks


class AsyncioTest(BusTest):
    @in_loop
    async def test_concurrent_sends_keep_their_order(self):
        values = [b"%01000d" % n for n in range(300)]
        for direct in ("auto", "never"):
            self.topic = self.create_topic()
            async with self.producer({"direct": direct, "buffer.memory": "64k"}) as producer:
                first = await producer.send_async(self.topic, b"first", timestamp=5)
                sent = await asyncio.gather(*(producer.send_async(self.topic, v) for v in values))

            self.assertTrue(producer.closed)
            self.assertEqual(first, shmbus.Delivery(0, 0, 5))
            self.assertEqual([each.offset for each in sent], list(range(1, 301)))
            self.assertEqual(self.values(), [b"first", *values])

    @in_loop
    async def test_no_wait_blocks_the_loop(self):
        """Only this task can let busd continue."""
        settings = {"direct": "never", "buffer.memory": "64k"}
        producer, lender = self.producer(settings), self.producer(settings)
        consumer = self.reader({"group.id": self.topic, "enable.auto.commit": False})
        other = self.create_topic()
        await producer.send_async(self.topic)
        message = await consumer.poll_async()
        loan = lender.loan(other, 1)

        with self.bus.paused():
            sends = [producer.send_async(self.topic, bytes(10000)) for _ in range(20)]
            tasks = await start(*sends, producer.send_async(other), loan.commit_async())
            self.assertGreater(await producer.flush_async(0.01), 0)
            tasks += await start(consumer.commit_async(message))
            self.assertIsNone(await consumer.poll_async(0.01))
            tasks += await start(producer.close_async(), consumer.close_async())
            self.assertFalse([task for task in tasks if task.done()])
        await asyncio.gather(*tasks)

        self.assertEqual(len(self.values()), 21)
        self.assertEqual(self.admin.watermarks(other, 0), (0, 2))
        self.assertEqual(self.admin.group_offsets(self.topic)[0].offset, 1)

    @in_loop
    async def test_attaching_a_partition_does_not_block_the_loop(self):
        topic, producer = self.create_topic(17), self.producer()  # too many to attach beforehand
        await producer.send_async(topic, partition=0)

        with self.bus.paused():
            (task,) = await start(producer.send_async(topic, partition=1))
            self.assertFalse(task.done())
        self.assertEqual((await task).partition, 1)

    @pytest.mark.direct
    @in_loop
    async def test_a_full_log_does_not_block_the_loop(self):
        producer, tasks = self.producer(), []
        await producer.send_async(self.topic)

        with self.bus.paused():
            while not producer._worker:  # until a record has to wait for space
                self.assertLess(len(tasks), 300)
                tasks += await start(producer.send_async(self.topic, bytes(50000)))
            tasks += await start(producer.send_async(self.topic))  # fits, but must not overtake

        offsets = [each.offset for each in await asyncio.gather(*tasks)]
        self.assertEqual(offsets, list(range(1, len(tasks) + 1)))

    @in_loop
    async def test_a_busy_sender_lets_other_tasks_run(self):
        """The topic needs no new segment for these records, so no send waits."""
        producer = self.producer()
        producer.send(self.topic)

        for _ in range(3):
            has_run = asyncio.Event()
            asyncio.get_running_loop().call_soon(has_run.set)
            while not has_run.is_set():
                self.assertLess((await producer.send_async(self.topic)).offset, 10000)

    @in_loop
    async def test_a_request_neither_blocks_the_loop_nor_outlasts_its_timeout(self):
        async with shmbus.Requester("absent", self.config()) as requester:
            with self.bus.paused():
                (patient,) = await start(requester.request_async(timeout=None))
                with self.raises("TIMED_OUT") as caught:
                    await requester.request_async(timeout=0.01)
                self.assertFalse(patient.done() or caught.exception.retriable)
            with self.raises("NO_RESPONDERS"):
                await patient

        with self.raises("WRONG_STATE", "closed"):
            await requester.request_async()

    @in_loop
    async def test_blocking_calls_include_the_sends_that_have_started(self):
        for finish in (shmbus.Producer.flush, shmbus.Producer.close):
            self.topic, producer = self.create_topic(), self.producer({"linger.ms": 600000})
            with self.bus.paused():  # the producer cannot open the topic
                tasks = await start(*(producer.send_async(self.topic, v) for v in (b"a", b"b")))
                self.assertEqual((len(producer), producer.flush(0.01)), (2, 2))

            finish(producer)
            self.assertEqual(self.values(), [b"a", b"b"])
            await asyncio.gather(*tasks)

    @in_loop
    async def test_failures_are_raised_or_logged(self):
        producer = self.producer({"linger.ms": 600000})
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION"):
            await producer.send_async("absent")

        producer.produce(self.topic)
        awaited, cancelled = await start(*(producer.send_async(self.topic) for _ in "ab"))
        cancelled.cancel()
        self.admin.alter_topic(self.topic, {"max.message.bytes": 10})

        with self.assertLogs("shmbus", "ERROR") as logs, self.raises("MESSAGE_TOO_LARGE"):
            await producer.flush_async()
        self.assertEqual(len([each for each in logs.output if "was cancelled" in each]), 1)
        with self.raises("MESSAGE_TOO_LARGE"):
            await awaited

        await producer.close_async()
        with self.raises("WRONG_STATE", "closed"):
            await producer.send_async(self.topic)

    @in_loop
    async def test_a_failing_callback_does_not_hold_up_a_send(self):
        producer, errors = self.producer(), []
        asyncio.get_running_loop().set_exception_handler(lambda _, each: errors.append(each))
        producer.produce(self.topic, on_delivery=lambda *_: 1 / 0)

        self.assertEqual((await producer.send_async(self.topic)).offset, 1)
        self.assertEqual([type(each["exception"]) for each in errors], [ZeroDivisionError])

    @in_loop
    async def test_an_exception_aborts_a_loan_and_commits_no_offset(self):
        producer = self.producer({"acks": "all"})
        for value in (b"a", b"b"):
            async with producer.loan(self.topic, 1) as loan:
                loan.value[:] = value
        self.assertEqual(loan.delivery.offset, 1)

        with self.assertRaises(ZeroDivisionError):
            consumer = self.member({"enable.auto.commit": True})
            async with consumer, producer.loan(self.topic, 1):
                await consumer.poll_async()
                await consumer.commit_async()
                await consumer.poll_async()
                1 / 0

        self.assertTrue(consumer.closed)
        self.assertEqual(self.values(), [b"a", b"b"])
        self.assertEqual(self.admin.group_offsets(self.topic)[0].offset, 1)
