# SPDX-License-Identifier: Apache-2.0
"""Tests memory topics of the smallest size, and the small segments that they have."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from support import TIMEOUT, BusTest, harness, shmbus  # noqa: E402

import cluster  # noqa: E402

SIZE_BYTES = 256 << 10
SEGMENT_BYTES = SIZE_BYTES // 4
PATHS = "auto", "never"  # the values of the setting `direct`


def numbered(count, size=1000):
    return [b"%0*d" % (size, number) for number in range(count)]


def segment_memory(bus, topic):
    """Returns the bytes of /dev/shm that the topic's segments take, including the spare."""
    total = 0
    for path in bus.memory_partition_dir(topic).glob("*.log"):
        try:
            total += path.stat().st_blocks * 512
        except FileNotFoundError:
            pass  # busd has just recycled it
    return total


class SmallTopicTest(BusTest):
    def expect_ring(self, bus, producer, reader):
        """Writes several times the topic's size, with a reader that keeps up."""
        values = numbered(1000)
        for start in range(0, len(values), 50):
            producer.produce_many(self.topic, values[start : start + 50])
            received = [message.value() for message in self.read(reader, 50)]
            self.assertEqual(received, values[start : start + 50])
        self.assertEqual(producer.flush(), 0)

        def is_bounded():
            return SIZE_BYTES / 2 < segment_memory(bus, self.topic) <= SIZE_BYTES

        harness.until(is_bounded, "the bound", detail=lambda: segment_memory(bus, self.topic))

    def test_a_topic_wraps_within_its_size(self):
        for direct in PATHS:
            with self.subTest(direct=direct):
                self.topic = f"ring-{direct}"
                self.bus.busctl("topic", "create", self.topic, "--memory", "256k")
                self.expect_ring(self.bus, self.producer({"direct": direct}), self.reader())

                start, end = self.admin.watermarks(self.topic, 0)
                self.assertGreaterEqual(end - start, 100)  # two segments with a batch each

    def test_a_publisher_creates_a_small_topic(self):
        name = f"{self.topic}.small"
        with shmbus.Publisher(name, self.config(), storage="256k") as publisher:
            publisher.publish(b"first")

        self.assertEqual(self.admin.topic_config(name)["segment.bytes"], str(SEGMENT_BYTES))
        self.assertLessEqual(segment_memory(self.bus, name), SIZE_BYTES / 2)

    def test_a_larger_topic_shrinks(self):
        self.topic = self.create_topic(memory_bytes="4m")
        producer, reader = self.producer(), self.reader()
        producer.send(self.topic, bytes(500000))
        self.read(reader, 1)

        self.admin.alter_topic(self.topic, memory_bytes="256k")
        self.expect_ring(self.bus, producer, reader)

    def test_a_replicated_topic_wraps_while_its_leader_moves(self):
        self.topic = "ring"
        with cluster.Cluster(3) as brokers:
            first = brokers.node(1)
            first.busctl("topic", "create", self.topic, "-r", 3, "--memory", "256k")
            leader = brokers.leader(self.topic)
            other = brokers.others(leader)[0]

            config = {"socket.path": other.socket}
            with shmbus.Producer(config) as producer, shmbus.Consumer(config) as reader:
                reader.assign([self.at(0)])
                self.expect_ring(other, producer, reader)
                leader.stop()
                self.expect_ring(other, producer, reader)

    def test_writers_outlast_busd_by_a_segment(self):
        self.topic = self.create_topic(memory_bytes="256k")
        producer, reader = self.producer(), self.reader()
        self.expect_ring(self.bus, producer, reader)
        directory = self.bus.memory_partition_dir(self.topic)
        harness.until(lambda: list(directory.glob("spare-*.log")), "the next segment")

        with self.bus.paused():
            values = numbered(50)
            for value in values:
                producer.produce(self.topic, value)
        self.assertEqual([message.value() for message in self.read(reader, 50)], values)

    def test_a_record_that_is_too_large_names_the_size_that_it_needs(self):
        for direct, size, needed in ("auto", 70000, "512k"), ("never", 200000, "1m"):
            with self.subTest(direct=direct):
                self.topic = self.create_topic(memory_bytes="256k")
                producer = self.producer({"direct": direct})
                producer.send(self.topic, bytes(SEGMENT_BYTES - 200))
                with self.raises("MESSAGE_TOO_LARGE", f"memory.bytes to {needed} or more"):
                    producer.send(self.topic, bytes(size))

                self.topic = self.create_topic(memory_bytes=needed)
                producer.send(self.topic, bytes(size))

    def test_a_batch_is_never_larger_than_a_segment(self):
        """On disk, max.message.bytes does not follow segment.bytes. A transaction fails with its
        batch, which is not split. Via busd, a batch also grows while it waits."""
        values = numbered(3000)
        for direct in PATHS:
            with self.subTest(direct=direct):
                self.topic = self.create_topic(config={"segment.bytes": "64k"})
                settings = {"direct": direct, "batch.size": "128k", "acks": "all"}
                producer = self.producer({**settings, "transactional.id": self.topic})
                with producer.transaction():
                    producer.produce_many(self.topic, values)

                received = self.read(self.reader(), len(values))
                self.assertEqual([message.value() for message in received], values)

    def test_a_service_is_defined_with_small_topics(self):
        path = self.bus.directory / "small.conf"
        path.write_text("[service small]\nservers = *\nmemory.bytes = 256k\n")
        self.bus.busctl("apply", path)

        command = harness.BUILD / "tools/busctl/busctl", "reply", "small"
        server = self.bus.spawn(command, "server", env=self.environment())
        self.addCleanup(server.kill)
        server.wait_for_line("serving")

        for direct in PATHS:
            with shmbus.Requester("small", self.config({"direct": direct})) as requester:
                for value in numbered(60, 10000):
                    self.assertEqual(requester.request(value, timeout=TIMEOUT).value(), value)

        for topic in "small", "small.replies":
            self.assertEqual(self.admin.topic_config(topic)["segment.bytes"], str(SEGMENT_BYTES))

    def test_the_benchmark_fits_its_batches_to_the_topic(self):
        options = "--memory", "256k", "--size", 1000, "--count", 2000, "--runs", 1
        [result] = self.bus.json("bench", "throughput", *options)
        self.assertGreater(result["msgs_per_s"], 0)
