# SPDX-License-Identifier: Apache-2.0
"""Tests the administration of topics, settings and groups."""

import sys
from dataclasses import astuple

from support import TIMEOUT, BusTest, harness, shmbus


class AdminTest(BusTest):
    def test_topics(self):
        admin = self.admin
        admin.create_topic("t", 2, config={"cleanup.policy": "compact", "retention.ms": 5000000})
        with self.raises("TOPIC_ALREADY_EXISTS"):
            admin.create_topic("t")
        admin.create_topic("t", exist_ok=True)
        with self.raises("TOPIC_ALREADY_EXISTS"):
            admin.create_topic("t", 2, config={"cleanup.policy": "delete"}, exist_ok=True)

        admin.add_partitions("t", 3)
        topic = admin.describe_topic("t")
        leader = topic.partitions[0].leader
        partitions = [(n, leader, [leader], [leader]) for n in range(3)]
        self.assertEqual(astuple(topic), ("t", partitions))
        self.assertEqual(admin.list_topics()["t"], topic)

        self.assertEqual(admin.topic_config("t")["retention.ms"], "5000000")
        admin.alter_topic("t", {"retention.ms": None})
        self.assertNotEqual(admin.topic_config("t")["retention.ms"], "5000000")

        admin.compact("t")
        admin.delete_topic("t")
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION"):
            admin.describe_topic("t")

    def test_broker_settings(self):
        self.admin.alter_broker({"replica.lag.time.max.ms": 12345})
        self.assertEqual(self.admin.broker_config()["replica.lag.time.max.ms"], "12345")

        broker = int(self.admin.broker_config()["node.id"])
        self.admin.alter_broker({"acls.max": 77}, broker=broker)
        self.admin.alter_broker({"acls.max": 88})
        self.assertEqual(self.admin.broker_config(broker=broker)["acls.max"], "77")

        self.admin.alter_group("g", {"consumer.session.timeout.ms": "1m"})
        self.assertEqual(self.admin.group_config("g")["consumer.session.timeout.ms"], "60000")

    def test_offsets(self):
        self.fill(b"0", b"1", b"2")
        self.assertEqual(self.admin.offset_for_time(self.topic, 0, 1), 0)
        self.assertIsNone(self.admin.offset_for_time(self.topic, 0, 1 << 60))
        self.assertEqual(self.admin.delete_records(self.topic, 0, 1), 1)
        self.assertEqual(self.admin.watermarks(self.topic, 0), (1, 3))

    def test_client_is_named_after_script(self):
        script = self.bus.directory / "billing.py"
        script.write_text(
            "import sys, shmbus\n"
            "with shmbus.Consumer({'group.id': 'named'}) as member:\n"
            "    member.subscribe([sys.argv[1]])\n"
            "    member.poll()\n"
            "    print(shmbus.AdminClient().list_groups()['named'].members[0].client_id)\n"
        )
        self.fill(b"0")
        self.assertEqual(
            self.run_program(sys.executable, script, self.topic).stdout, "billing.py\n"
        )

    def test_groups(self):
        admin, group = self.admin, self.topic
        self.fill(b"0", b"1", b"2")

        admin.alter_group_offsets(group, [self.at(1)])
        (offset,) = admin.group_offsets(group)
        stamp = offset.oldest_timestamp
        self.assertGreater(stamp, 0)
        self.assertEqual(astuple(offset), (self.topic, 0, 1, 3, 2, 0, 0, 0, stamp, 0, False, -1))

        with self.member({"client.id": "me", "group.instance.id": "static"}) as member:
            self.assertEqual(member.poll(TIMEOUT).value(), b"1")
        (info,) = admin.list_groups()[group].members
        self.assertEqual((info.instance_id, info.client_id), ("static", "me"))

        with self.raises("NON_EMPTY_GROUP"):
            admin.delete_group(group)
        admin.remove_member(group, "static")

        admin.alter_group_offsets(group, [shmbus.TopicPartition(self.create_topic(), 0, 0)])
        admin.delete_group_offsets(group, [self.at()])
        self.assertEqual(len(admin.group_offsets(group)), 1)

        admin.delete_group(group)
        with self.raises("GROUP_ID_NOT_FOUND"):
            admin.describe_group(group)

    def test_live_reset(self):
        admin, group = self.admin, self.topic
        self.fill(b"0", b"1")

        with self.member({"session.timeout.ms": 6000}) as member:
            self.assertEqual([member.poll(TIMEOUT).value() for _ in range(2)], [b"0", b"1"])
            with self.raises("NON_EMPTY_GROUP"):
                admin.alter_group_offsets(group, [self.at(1)])
            admin.alter_group_offsets(group, [self.at(1)], live=True)
            self.assertEqual(member.poll(TIMEOUT).value(), b"1")
            harness.until(lambda: admin.group_offsets(group)[0].member_position == 1, "a position")

    def test_share_groups(self):
        admin, group = self.admin, self.topic
        self.fill(b"0", b"1", b"2")

        with shmbus.Queue(self.topic, config=self.config()) as queue:
            job = queue.poll(TIMEOUT)
            info = admin.list_groups()[group]
            self.assertEqual((info.type, info.members[0].type), ("share", "share"))
            (offset,) = admin.group_offsets(group)
            self.assertEqual(astuple(offset)[:8], (self.topic, 0, 0, 3, 3, 1, 0, 0))
            self.assertGreater(offset.oldest_timestamp, 0)
            self.assertEqual(job.value(), b"0")

        admin.alter_group_offsets(group, [self.at(2)])
        self.assertEqual(admin.group_offsets(group)[0].lag, 1)

    def test_misuse(self):
        with shmbus.AdminClient(self.config()) as admin:
            self.assertRaises(TypeError, admin.create_topic, b"t")
            self.assertRaises(TypeError, admin.alter_topic, None, {})
            self.assertRaises(TypeError, admin.alter_topic, self.topic, {1: 1})
        with self.raises("WRONG_STATE", "closed"):
            admin.list_topics()

    def test_the_memory_preset_is_that_of_busctl(self):
        self.bus.busctl("topic", "create", "reference", "--memory", "32m")
        expected = self.admin.topic_config("reference")
        self.assertEqual(expected["storage.type"], "memory")
        self.assertEqual(expected["max.message.bytes"], str(8 << 20))

        for size in ("32m", 32 << 20):
            topic = self.create_topic(memory_bytes=size)
            self.assertEqual(self.admin.topic_config(topic), expected)
        self.admin.create_topic("reference", memory_bytes="32m", exist_ok=True)

        topic = self.create_topic(memory_bytes="32m", config={"max.message.bytes": 1000})
        self.assertEqual(self.admin.topic_config(topic), {**expected, "max.message.bytes": "1000"})

        for size in ("much", 0, (256 << 10) - 1):
            with self.raises("INVALID_CONFIG", "memory.bytes .* at least 256k"):
                self.create_topic(memory_bytes=size)
