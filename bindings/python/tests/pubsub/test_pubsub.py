# SPDX-License-Identifier: Apache-2.0
"""Publisher and Subscriber, and the rules of libbus on which they rest."""

import asyncio
import os
import pathlib
import re
import select
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from support import TIMEOUT, BusTest, harness, in_thread, shmbus  # noqa: E402

USER = 70126


class PubSubTest(BusTest):
    def setUp(self):
        super().setUp()
        self.missing = f"{self.topic}.missing"

    def publisher(self, name, settings=None, **options):
        publisher = shmbus.Publisher(name, self.config(settings), **options)
        self.addCleanup(publisher.close)
        return publisher

    def subscriber(self, *names, settings=None, **options):
        subscriber = shmbus.Subscriber(*names, config=self.config(settings), **options)
        self.addCleanup(subscriber.close)
        return subscriber

    def publish(self, name, *values):
        with shmbus.Publisher(name, self.config({"acks": 1})) as publisher:
            for value in values:
                publisher.publish(value)

    def expect(self, reader, *values):
        """Asserts that these are the next messages."""
        messages = [reader.poll(TIMEOUT) for _ in values]
        self.assertEqual([each and each.value().decode() for each in messages], list(values))

    def as_user(self):
        if os.geteuid() != 0:
            self.skipTest("acting as another user requires root")
        os.chmod(self.bus.directory, 0o755)
        return harness.as_user(USER)


class PublisherTest(PubSubTest):
    def storage_of(self, name):
        """Returns the type of a topic's storage, and the size of its segments in MiB."""
        settings = self.admin.topic_config(name)
        return settings["storage.type"], int(settings["segment.bytes"]) >> 20

    def test_it_creates_its_topic_with_the_storage(self):
        self.publisher(f"{self.missing}.1", {"allow.auto.create.topics": True})
        self.publisher(f"{self.missing}.2", storage="16m")
        self.publisher(f"{self.missing}.3", storage="disk")
        self.publisher(f"{self.missing}.4", {"create.topics": "disk"})

        self.assertEqual(self.storage_of(f"{self.missing}.1"), ("memory", 1))
        self.assertEqual(self.storage_of(f"{self.missing}.2"), ("memory", 4))
        self.assertEqual(self.storage_of(f"{self.missing}.3"), self.storage_of(self.topic))
        self.assertEqual(self.storage_of(f"{self.missing}.4"), self.storage_of(self.topic))

    def test_the_default_accepts_any_topic(self):
        compacted = self.create_topic(config={"cleanup.policy": "compact"})
        with self.warns():
            for name in self.topic, compacted, self.create_topic(memory_bytes="16m"):
                self.assertEqual(self.publisher(name).publish("x", key="k").offset, 0)

    def test_another_storage_is_a_declaration(self):
        self.publisher(self.missing)
        with self.warns():
            self.publisher(self.missing, storage="16m")
        with self.warns("memory.bytes"):
            self.publisher(self.missing, storage="8m")
        self.assertEqual(self.storage_of(self.missing), ("memory", 4))

        with self.raises("TOPIC_ALREADY_EXISTS", "storage.type"):
            self.publisher(self.missing, storage="disk")

    def test_a_wrong_storage_is_named(self):
        for storage in "ram", "1k", "", None, "a long text that is neither a size nor a word":
            with self.assertRaisesRegex(ValueError, "^invalid storage"):
                self.publisher(self.topic, storage=storage)

    def test_a_key_needs_its_keyword(self):
        publisher, subscriber = self.publisher(self.topic), self.subscriber(self.topic)
        self.assertRaises(TypeError, publisher.publish, "room1", "hello")
        self.assertRaises(TypeError, publisher.publish_async, "room1", "hello")

        publisher.publish("1", key="room/1", headers={"by": "anna"})
        asyncio.run(publisher.publish_async("2", key="room/1", headers={"by": "anna"}))
        for value in b"1", b"2":
            message = subscriber.poll(TIMEOUT)
            parts = message.key(), message.value(), message.headers()
            self.assertEqual(parts, (b"room/1", value, [("by", b"anna")]))

    def test_a_denial_shows_a_section_that_cures_it(self):
        for name, storage in (f"{self.missing}.1", "memory"), (f"{self.missing}.2", "disk"):
            with self.as_user(), self.raises("TOPIC_AUTHORIZATION_FAILED") as caught:
                self.publisher(name, storage=storage)

            file = self.bus.directory / f"{name}.conf"
            file.write_text(re.search(r"(?ms)^\[topic .*", str(caught.exception))[0] + "\n")
            self.bus.busctl("apply", file)
            self.assertEqual(self.storage_of(name)[0] == "memory", storage == "memory")

            with self.as_user(), self.warns():
                publisher, subscriber = self.publisher(name, storage=storage), self.subscriber(name)
                publisher.publish("hello")
                self.expect(subscriber, "hello")

    def test_a_queue_in_memory_warns_once_and_a_server_does_not(self):
        self.publish(f"{self.missing}.published", "1")
        with self.assertRaisesRegex(shmbus.Error, "queue create.*storage.type=memory"):
            shmbus.Queue(f"{self.missing}.published", self.config())

        self.bus.busctl("queue", "create", self.missing, "-c", "storage.type=memory")
        self.publish(self.missing, "1")
        with self.warns("do not survive a reboot"), shmbus.Queue(
            self.missing, self.config()
        ) as queue:
            queue.poll(TIMEOUT).accept()

            # The worker finds this job only after it has checked its topic again.
            self.admin.add_partitions(self.missing, 2)
            self.producer().send(self.missing, "2", partition=1)
            queue.poll(TIMEOUT).accept()

        self.publish(self.topic, "1")
        with self.warns(), shmbus.Queue(self.topic, self.config()) as queue:
            queue.poll(TIMEOUT).accept()

        service = f"{self.topic}.service"
        with self.warns(), shmbus.Server(service, self.config()) as server:
            run = in_thread(server.run, lambda request: "reply")
            with shmbus.Requester(service, self.config()) as requester:
                requester.request("request", timeout=TIMEOUT)
            server.stop()
            run.result(TIMEOUT)


class SubscriberTest(PubSubTest):
    def test_start_applies_to_existing_topics(self):
        self.publish(self.topic, "a", "b")
        new, last, every = (self.subscriber(self.topic, start=s) for s in ("new", "last", "all"))
        default = self.subscriber(f"^{self.topic}$", zero_copy=True)

        self.publish(self.topic, "c")
        self.expect(new, "c")
        self.expect(last, "b", "c")
        self.expect(every, "a", "b", "c")
        self.assertEqual(default.poll(TIMEOUT).value().tobytes(), b"c")

    def test_a_missing_topic_is_logged_once(self):
        with self.warns(f"waits for a topic: topic {self.missing}"):
            with self.subscriber(self.missing) as subscriber:
                subscriber.subscribe(self.topic)

    def test_a_later_topic_is_read_from_its_beginning(self):
        named, matching = self.subscriber(self.missing), self.subscriber(f"^{self.missing}")
        self.assertNotIn(self.missing, self.admin.list_topics())

        self.publish(self.missing, "a", "b")
        self.expect(named, "a", "b")
        self.expect(matching, "a", "b")

    def test_a_change_before_the_next_poll_skips_nothing(self):
        recreated, grown = self.create_topic(), self.create_topic()
        subscribers = {
            "created": self.subscriber(self.missing),
            "matched": self.subscriber(f"^{self.topic}\\.match"),
            "recreated": self.subscriber(recreated),
            "grown": self.subscriber(grown, settings={"allow.missing.topics": False}),
        }

        self.publish(self.missing, "created")
        self.publish(f"{self.topic}.match", "matched")
        self.admin.delete_topic(recreated)
        self.publish(recreated, "recreated")
        self.admin.add_partitions(grown, 2)
        self.producer().send(grown, "grown", partition=1)

        for value, subscriber in subscribers.items():
            subscriber.subscribe(self.topic)
            self.expect(subscriber, value)

    def test_a_change_does_not_affect_the_other_topics(self):
        other = self.create_topic()
        self.publish(other, "old")
        subscriber = self.subscriber(self.topic)
        self.publish(self.topic, *"abcde")
        self.expect(subscriber, "a")

        subscriber.subscribe(other, f"^{self.topic}$")
        self.expect(subscriber, "b")
        subscriber.unsubscribe(self.topic, "never.given")  # the pattern still matches it
        self.expect(subscriber, "c")
        self.assertRaises(ValueError, subscriber.subscribe, "^~(")
        self.expect(subscriber, "d")

        subscriber.unsubscribe(f"^{self.topic}$")
        self.publish(other, "new")
        self.expect(subscriber, "new")

        subscriber.unsubscribe()
        self.publish(other, "unwanted")
        subscriber.subscribe(other)
        self.publish(other, "wanted")
        self.expect(subscriber, "wanted")

    def test_names_are_a_set_and_a_failure_adds_none(self):
        other = self.create_topic()
        subscriber = self.subscriber(self.topic, self.topic)
        subscriber.subscribe(self.topic, other, other)
        self.publish(other, "once")
        self.expect(subscriber, "once")

        subscriber.unsubscribe(other)
        self.assertRaises(ValueError, subscriber.subscribe, other, "^~(")
        self.publish(other, "unwanted")
        self.publish(self.topic, "a")
        self.expect(subscriber, "a")
        self.assertIsNone(subscriber.poll(0))

    def test_only_a_subscriber_adds_and_removes_names(self):
        native = self.reader()._native
        for function in native.assign_add, native.assign_remove:
            with self.raises("WRONG_STATE", "assign.start"):
                function((self.topic,))

    def test_a_single_partition_keeps_its_position_too(self):
        consumer = self.consumer({"assign.start": "new"})
        consumer.assign([self.at()])
        self.publish(self.topic, "a")
        consumer.assign([self.at()])
        self.expect(consumer, "a")

        # The position in a deleted topic must not be kept.
        self.admin.delete_topic(self.topic)
        self.publish(self.topic, "old")
        consumer.assign([self.at()])
        self.publish(self.topic, "new")
        self.expect(consumer, "new")

    def test_a_change_keeps_the_message_of_a_cancelled_poll(self):
        subscriber = self.subscriber(self.topic)
        self.publish(self.topic, *"abc")
        self.expect(subscriber, "a")
        consumer = subscriber._consumer
        harness.until(lambda: consumer._native.poll_ahead(consumer._on_event, 1), "a message")

        subscriber.subscribe(self.create_topic())
        self.expect(subscriber, "b", "c")

        # But not that of a topic which was dropped in between.
        self.publish(self.topic, "d")
        harness.until(lambda: consumer._native.poll_ahead(consumer._on_event, 1), "a message")
        subscriber.unsubscribe(self.topic)
        subscriber.subscribe(self.topic)
        self.publish(self.topic, "e")
        self.expect(subscriber, "e")

    def test_only_deleted_messages_are_lost_and_they_are_logged(self):
        behind = self.subscriber(self.topic)
        polling, changing = self.subscriber(self.missing), self.subscriber(self.missing)
        self.admin.create_topic(self.missing)
        for name in self.topic, self.missing:
            self.publish(name, *"abc")
            self.admin.delete_records(name, 0, 2)

        with self.warns("skipped offsets 0 to 1"), behind:
            self.expect(behind, "c")
        with self.warns("2 records were deleted before"), polling:
            self.expect(polling, "c")
        with self.warns("2 records were deleted before"), changing:
            changing.subscribe(self.topic)
            self.expect(changing, "c")

    def test_a_named_topic_must_be_readable(self):
        closed = self.create_topic(config={"access.read": "self", "access.write": "self"})
        with self.as_user():
            with self.raises("TOPIC_AUTHORIZATION_FAILED"):
                self.subscriber(closed)
            self.subscriber(f"^{closed}$")

    def test_a_revoked_match_does_not_end_the_other_topics(self):
        closed, other = f"{self.missing}.closed", f"{self.missing}.open"
        for name in closed, other:
            self.admin.create_topic(name)
        with self.as_user():
            by_pattern, by_name = self.subscriber(f"^{self.missing}"), self.subscriber(closed)

        with self.assertLogs("shmbus", "WARNING") as logs:
            self.admin.alter_topic(closed, {"access.read": "self", "access.write": "self"})
            harness.until(lambda: by_pattern.poll(0.1) or logs.output, "the warning")
        self.assertRegex(logs.output[0], f"{closed}: .* revoked")

        self.publish(other, "a")
        self.expect(by_pattern, "a")
        with self.raises("TOPIC_AUTHORIZATION_FAILED"):
            by_name.poll(TIMEOUT)

    def test_a_restored_right_repeats_no_message(self):
        self.admin.create_topic(self.missing)
        with self.as_user():
            subscriber = self.subscriber(f"^{self.missing}")

        for before, meanwhile in "ab", "cd":
            self.publish(self.missing, before)
            self.expect(subscriber, before)
            with self.assertLogs("shmbus", "WARNING") as logs:
                self.admin.alter_topic(
                    self.missing, {"access.read": "self", "access.write": "self"}
                )
                harness.until(lambda: subscriber.poll(0.1) or logs.output, "the warning")

            self.publish(self.missing, meanwhile)
            self.admin.alter_topic(self.missing, {"access.read": "*"})
            self.expect(subscriber, meanwhile)
        self.assertEqual(subscriber.lost_messages(), 0)

    def test_an_assignment_without_the_right_keeps_the_position(self):
        self.admin.create_topic(self.missing)
        pattern = [shmbus.TopicPartition(f"^{self.missing}")]
        with self.as_user():
            consumer = self.consumer({"assign.start": "new"})
        consumer.assign(pattern)
        self.publish(self.missing, "a")
        self.expect(consumer, "a")

        self.admin.alter_topic(self.missing, {"access.read": "self", "access.write": "*"})
        consumer.assign(pattern)
        self.assertEqual(consumer.assignment(), [])
        self.admin.alter_topic(self.missing, {"access.read": "*"})
        self.publish(self.missing, "b")
        self.expect(consumer, "b")

    def test_wrong_arguments(self):
        with self.assertRaisesRegex(ValueError, r"group\.id.*Consumer\.subscribe\(\)"):
            self.subscriber(self.topic, settings={"group.id": "g"})
        with self.assertRaisesRegex(ValueError, "invalid start"):
            self.subscriber(self.topic, start="auto")
        with self.assertRaisesRegex(TypeError, "each name as an argument"):
            self.subscriber([self.topic])
        with self.assertRaisesRegex(ValueError, r"begins with \^"):
            self.subscriber("news.*")

    def test_a_loop_yields_each_message_once(self):
        subscriber = self.subscriber(self.topic)
        self.publish(self.topic, *"abcde")

        def first():
            for message in subscriber:
                return message.value()

        async def fail():
            async for message in subscriber:
                raise KeyError(message.value())

        async def fail_twice():
            tasks = [await asyncio.gather(fail(), return_exceptions=True) for _ in range(2)]
            return [error.args[0] for (error,) in tasks]

        self.assertEqual([first(), first()], [b"a", b"b"])
        self.assertEqual(asyncio.run(fail_twice()), [b"c", b"d"])
        self.expect(subscriber, "e")

    def test_stop_and_close_end_the_loops(self):
        def loop(subscriber, seen):
            for message in subscriber:
                seen.append(message.value())

        async def async_loop(subscriber, seen):
            async with subscriber:
                async for message in subscriber:
                    seen.append(message.value())

        self.publish(self.topic, "a")
        for end in shmbus.Subscriber.stop, shmbus.Subscriber.close:
            for run in loop, lambda *arguments: asyncio.run(async_loop(*arguments)):
                subscriber, seen = self.subscriber(start="all"), []
                running = in_thread(run, subscriber, seen)
                subscriber.subscribe(self.topic)
                harness.until(lambda: seen or running.done(), "the message")

                end(subscriber)
                running.result(TIMEOUT)
                self.assertEqual(seen, [b"a"])

        with self.raises("WRONG_STATE", "the subscriber is closed"):
            iter(subscriber)

    def test_the_descriptor_announces_a_later_topic(self):
        subscriber = self.subscriber(self.missing)
        fd = subscriber.fileno()
        self.assertIsNone(subscriber.poll(0))

        self.publish(self.missing, "a")
        while not (message := subscriber.poll(0)):
            self.assertTrue(select.select([fd], [], [], TIMEOUT)[0])
        self.assertEqual(message.value(), b"a")

    def test_both_outlast_a_restart_of_busd(self):
        publisher, subscriber = self.publisher(self.missing), self.subscriber(self.missing)
        publisher.publish("a")
        self.bus.kill()
        self.bus.start()

        subscriber.subscribe(self.topic)
        publisher.publish("b")
        self.expect(subscriber, "a", "b")


class AssignTest(PubSubTest):
    """A Consumer starts again at each assignment."""

    def test_it_reads_a_topic_again(self):
        self.publish(self.topic, "a", "b")
        consumer = self.reader()
        self.expect(consumer, "a", "b")
        consumer.assign([self.topic])
        self.expect(consumer, "a")

    def test_it_skips_to_the_end_again(self):
        consumer = self.consumer({"auto.offset.reset": "latest", "allow.missing.topics": True})
        consumer.assign([self.missing])
        self.publish(self.missing, "old")
        consumer.assign([self.missing])
        self.publish(self.missing, "new")
        self.expect(consumer, "new")

    def test_it_returns_to_the_commit_of_its_group(self):
        self.publish(self.topic, *"abc")
        consumer = self.reader({"group.id": self.topic, "enable.auto.commit": False})
        self.expect(consumer, "a")
        consumer.commit()

        for entry in self.topic, f"^{self.topic}$", self.at(), self.at(shmbus.OFFSET_STORED):
            self.expect(consumer, "b")
            consumer.assign([entry])
        self.expect(consumer, "b")
