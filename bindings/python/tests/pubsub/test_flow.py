# SPDX-License-Identifier: Apache-2.0
"""Sizes, losses, readers and waiting, as a Publisher and a Subscriber present them."""

import asyncio
import os
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent))
from test_pubsub import TIMEOUT, PubSubTest, harness, in_thread, shmbus  # noqa: E402

LARGE = bytes(2 << 20)  # more than a new topic accepts
PIECE = bytes(30_000)  # two fit into a segment of the smallest topic


async def start_tasks():
    """Returns when the tasks that were just created have taken their first step."""
    has_run = asyncio.Event()
    asyncio.get_running_loop().call_soon(has_run.set)
    await has_run.wait()


class SizeTest(PubSubTest):
    def test_a_large_message_enlarges_the_topic(self):
        for codec in "none", "zstd":
            for is_async in False, True:
                name = f"{self.missing}.{codec}.{is_async}"
                publisher = self.publisher(name, {"compression.type": codec})
                subscriber, value = self.subscriber(name), os.urandom(len(LARGE))

                if is_async:
                    asyncio.run(publisher.publish_async(value))
                else:
                    publisher.publish(value)
                self.assertTrue(subscriber.poll(TIMEOUT).value() == value, name)

    def test_a_named_size_is_a_bound(self):
        with self.raises("MESSAGE_TOO_LARGE", "memory.bytes"):
            self.publisher(self.missing, storage="4m").publish(LARGE)
        self.publisher(self.missing, storage="16m").publish(LARGE)


class LossTest(PubSubTest):
    def test_only_an_unwanted_gap_is_a_loss(self):
        publisher = self.publisher(self.missing, storage="256k")
        slow = self.subscriber(self.missing)
        latest = self.subscriber(self.missing, settings={"consume.mode": "latest"})
        for _ in range(50):
            publisher.publish(PIECE)

        self.assertEqual(slow.lost_messages(), 0)
        with self.assertLogs("shmbus", "WARNING"), slow:  # the poll may pass several gaps
            first = slow.poll(TIMEOUT).offset()
            self.assertGreater(first, 0)
            self.assertEqual(slow.lost_messages(), first)

        self.assertEqual(latest.poll(TIMEOUT).offset(), 49)
        self.assertEqual(latest.lost_messages(), 0)

    def test_the_count_is_available_during_a_poll(self):
        subscriber = self.subscriber(self.topic)
        self.publish(self.topic, *"abc")
        self.admin.delete_records(self.topic, 0, 2)

        with self.warns("skipped offsets"), subscriber:
            loop = in_thread(list, subscriber)
            harness.until(lambda: subscriber.lost_messages() == 2, "the count")
            subscriber.stop()
            self.assertEqual(len(loop.result(TIMEOUT)), 1)


class ReadersTest(PubSubTest):
    def test_subscribers_come_and_go(self):
        publisher = self.publisher(self.missing)
        self.assertFalse(publisher.has_subscribers())
        self.assertFalse(publisher.wait_for_subscribers(timeout=0))
        self.assertTrue(publisher.wait_for_subscribers(0))

        waiting = in_thread(publisher.wait_for_subscribers, 2)
        first = self.subscriber(self.missing)
        self.assertTrue(publisher.wait_for_subscribers(timeout=TIMEOUT))
        self.assertFalse(publisher.wait_for_subscribers(2, timeout=0.01) or waiting.done())
        second = self.subscriber(f"^{self.missing}")
        self.assertTrue(waiting.result(TIMEOUT) and publisher.has_subscribers())

        first.unsubscribe(self.missing)
        second.close()
        harness.until(lambda: not publisher.has_subscribers(), "the end of both")

    def test_other_tasks_run_during_the_wait(self):
        publisher = self.publisher(self.missing)

        async def main():
            self.assertFalse(await publisher.has_subscribers_async())
            self.assertFalse(await publisher.wait_for_subscribers_async(timeout=0))
            one = asyncio.create_task(publisher.wait_for_subscribers_async(timeout=TIMEOUT))
            two = asyncio.create_task(publisher.wait_for_subscribers_async(2))
            await start_tasks()

            self.subscriber(self.missing)
            self.assertTrue(await one and await publisher.has_subscribers_async())
            self.assertTrue(two.cancel())

        asyncio.run(main())

    def test_a_close_ends_the_wait(self):
        publisher = self.publisher(self.missing)
        waiting = in_thread(publisher.wait_for_subscribers)
        self.assertFalse(publisher.wait_for_subscribers(timeout=0.01))
        publisher.close()

        for call in lambda: waiting.result(TIMEOUT), publisher.has_subscribers:
            with self.raises("WRONG_STATE", "closed"):
                call()


class WaitingTest(PubSubTest):
    def fill_topic(self):
        """Publishes until a subscriber would lose a message. Returns the number of messages."""
        publisher = self.publisher(self.missing, {"retries": 0}, storage="256k", when_full="wait")
        with self.assertRaisesRegex(shmbus.Error, "subscriber"):
            for count in range(50):
                publisher.publish(PIECE)
        return count

    def test_a_wrong_choice_is_named(self):
        with self.assertRaisesRegex(ValueError, "^invalid when_full 'block'"):
            self.publisher(self.missing, when_full="block")

    def test_one_event_loop_can_publish_and_subscribe(self):
        subscriber = self.subscriber(self.missing)
        count = self.fill_topic()
        publisher = self.publisher(self.missing, storage="256k", when_full="wait")

        async def publish():
            for _ in range(50):
                await publisher.publish_async(PIECE)

        async def main():
            # The first message finds the topic full, and must not block the loop.
            task = asyncio.create_task(publish())
            await start_tasks()
            for offset in range(count + 50):
                self.assertEqual((await subscriber.__anext__()).offset(), offset)
            await task

        asyncio.run(asyncio.wait_for(main(), TIMEOUT))

    def test_ctrl_c_ends_both_waits(self):
        self.subscriber(self.missing)
        self.fill_topic()

        # A timer stands for the key, so that the program is in the call by then.
        for call in "wait_for_subscribers(2)", "publish(bytes(30000))":
            code = f"""
                import signal
                signal.signal(signal.SIGALRM, signal.default_int_handler)
                try:
                    with shmbus.Publisher({self.missing!r}, when_full="wait") as publisher:
                        signal.setitimer(signal.ITIMER_REAL, 0.2)
                        publisher.{call}
                except KeyboardInterrupt:
                    print("interrupted")
            """
            done = self.run_program(*self.script(code), timeout=TIMEOUT)
            self.assertEqual(done.stdout, "interrupted\n")
