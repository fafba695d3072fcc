# SPDX-License-Identifier: Apache-2.0
"""Tests that programs can declare their topics and queues at each start, in any order."""

import os

from support import TIMEOUT, BusTest, harness, shmbus

LIMIT = "share.delivery.count.limit"
USER = 61001


class DeclarationTest(BusTest):
    def declare(self, *counts, **options):
        self.admin.create_topic(self.topic, *counts, exist_ok=True, **options)

    def unprivileged(self):
        if os.geteuid() != 0:
            self.skipTest("acting as another user requires root")
        os.chmod(self.bus.directory, 0o755)
        with harness.as_user(USER):
            admin = shmbus.AdminClient(self.config())
        self.addCleanup(admin.close)
        return admin

    def test_a_tuned_topic_stays_with_a_warning(self):
        config = {"retention.ms": "7d", "cleanup.policy": "compact,delete"}
        self.topic = self.create_topic(2, config=config)
        with self.warns():
            self.declare(2, config={"retention.ms": "1w", "cleanup.policy": "delete,compact"})

        self.admin.add_partitions(self.topic, 4)
        self.admin.alter_topic(self.topic, {"retention.ms": "1d", "segment.ms": "1h"})
        tuned = self.admin.topic_config(self.topic)
        with self.warns("keeps partitions=4 instead of 2, retention.ms=86400000 instead of \\d+:"):
            self.declare(2, config=config)
        self.assertEqual(self.admin.topic_config(self.topic), tuned)

    def test_the_warning_needs_neither_logging_nor_a_further_call(self):
        script = self.script("shmbus.AdminClient().create_topic(topic, 2, exist_ok=True)")
        self.assertIn("partitions=1 instead of 2", self.run_program(*script).stderr)

    def test_a_difference_that_could_expose_or_lose_records_is_an_error(self):
        self.admin.alter_topic(self.topic, {"flush.on.ack": False})
        conflicts = {"access.read": "self", "access.direct": "*", "cleanup.policy": "compact"}
        for name, value in {**conflicts, "flush.on.ack": True, "flush.messages": 1}.items():
            with self.raises("TOPIC_ALREADY_EXISTS", f"with {name}="):
                self.declare(2, config={"retention.ms": 1, name: value})

        with self.warns("flush.on.ack=false"):
            self.declare()
        with self.warns("storage.type=disk.*topic delete"):
            self.declare(memory_bytes="4m")

        self.topic = self.create_topic(memory_bytes="4m")
        with self.raises("TOPIC_ALREADY_EXISTS", "storage.type=memory"):
            self.declare()

    def test_a_memory_topic_is_resized(self):
        with self.raises("INVALID_CONFIG", "on disk"):
            self.admin.alter_topic(self.topic, memory_bytes="8m")

        self.topic = self.create_topic(memory_bytes="4m")
        producer, reader, frame = self.producer(), self.reader(), bytes(3 << 20)
        producer.send(self.topic, "small")
        with self.raises("MESSAGE_TOO_LARGE", "memory.bytes to 16m"):
            producer.send(self.topic, frame)
        self.assertEqual(reader.poll(TIMEOUT).value(), b"small")

        def is_accepted():
            try:
                producer.send(self.topic, frame)
            except shmbus.Error as error:
                self.assertEqual(error.name, "RECORD_LIST_TOO_LARGE")
                return False
            return True

        self.admin.alter_topic(self.topic, memory_bytes="16m")
        harness.until(is_accepted, "the larger segment, which busd makes afterwards")
        self.assertEqual(len(reader.poll(TIMEOUT).value()), len(frame))
        for _ in range(6):
            producer.send(self.topic, frame)
            self.assertEqual(len(reader.poll(TIMEOUT).value()), len(frame))
        with self.warns("memory.bytes=4m"):
            self.declare(memory_bytes="4m")

        self.bus.busctl("topic", "alter", self.topic, "--memory", "4m")
        with self.warns():
            self.declare(memory_bytes="4m")

    def test_a_queue_replaces_defaults_but_keeps_what_was_tuned(self):
        admin, queue = self.admin, self.topic
        with self.warns():
            admin.ensure_queue(queue)  # it gets the defaults, as from a worker
            admin.ensure_queue(queue, config={LIMIT: 3, "share.retry.backoff.ms": "2s"})
            admin.alter_topic(f"{queue}.dead", {"retention.ms": "30d"})
            admin.ensure_queue(queue, config={LIMIT: 3, "share.retry.backoff.ms": 2000})
        self.assertEqual(admin.group_config(queue)[LIMIT], "3")

        self.bus.busctl("queue", "create", queue, "-c", f"{LIMIT}=7")
        with self.warns(f"keeps {LIMIT}=7 instead of 3"):
            admin.ensure_queue(queue, config={LIMIT: 3})
        self.assertEqual(admin.group_config(queue)[LIMIT], "7")

    def test_declaring_what_exists_needs_no_right_to_create_it(self):
        user, queue = self.unprivileged(), self.topic
        with self.raises("TOPIC_AUTHORIZATION_FAILED", "create"):
            user.ensure_queue("absent")
        with self.warns("has made its dead-letter topic"):
            user.ensure_queue(queue)

        self.admin.ensure_queue(queue)
        with self.warns():
            user.create_topic(queue, 1, exist_ok=True)
            user.ensure_queue(queue, 1, config={LIMIT: 20})
        with self.warns(f"keeps {LIMIT}=20 instead of 1"):
            user.ensure_queue(queue, config={LIMIT: 1})

        self.admin.alter_topic(queue, {"access.read": "self"})
        with self.warns():
            user.ensure_queue(queue)
        self.admin.alter_topic(queue, {"access.write": "self"})
        with self.raises("TOPIC_AUTHORIZATION_FAILED"):
            user.ensure_queue(queue)

    def test_an_acl_to_read_or_to_write_is_enough(self):
        user = self.unprivileged()
        for operation in "read", "write":
            queue = self.create_topic()
            self.admin.ensure_queue(queue)
            self.bus.busctl("acl", "add", "-x", USER, "-t", queue, "-o", operation)

            with self.warns():
                user.ensure_queue(queue)
            with self.warns(r"retention.ms=\(hidden\)"):
                user.ensure_queue(queue, config={"retention.ms": "1d"})


class MissingTopicTest(BusTest):
    def subscribe(self, *names, **settings):
        with self.consumer({"group.id": self.topic, **settings}) as consumer:
            consumer.subscribe(list(names))

    def assign(self, *names):
        with self.consumer({"allow.missing.topics": True}) as consumer:
            consumer.assign([shmbus.TopicPartition(name) for name in names])

    def test_a_name_that_no_topic_can_have_is_rejected(self):
        for read in self.subscribe, self.assign, lambda n: shmbus.Queue(n, config=self.config()):
            for name, hint in ("a.*", r"with \^"), ("a.>", r"with \^"), ("a/b", "only letters"):
                with self.raises("INVALID_TOPIC_EXCEPTION", hint):
                    read(name)

    def test_each_missing_topic_gets_one_warning(self):
        for read in self.subscribe, self.assign:
            with self.warns("topic ordres does not exist: start the program that creates it"):
                read(self.topic, "ordres")
            with self.warns(r"no topic matches \^ordres"):
                read("^topic", "^ordres")

        with self.warns():
            self.subscribe("created", **{"allow.auto.create.topics": True})

    def test_a_poll_before_any_subscription_gets_one_warning(self):
        forgetful, idle = self.consumer(), self.consumer()
        idle.assign([])

        with self.warns("has no topics"):
            for consumer in forgetful, forgetful, idle, self.member():
                self.assertIsNone(consumer.poll(0))
