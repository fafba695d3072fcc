# SPDX-License-Identifier: Apache-2.0
"""Tests the batches and flushes of a producer that may not append directly.

The broker has no cluster.listener, as on most hosts. The fault shim counts or fails its flushes."""

import time

from support import BusTest, shmbus

HOUR_MS = 3600000
COMPACTED = {"cleanup.policy": "compact"}


class ViaBrokerTest(BusTest):
    settings = {"topic.access.direct": "", "flush.interval.ms": HOUR_MS}

    def open_producer(self, settings=None):
        """Returns a producer whose first record is delivered, so that its window is open."""
        producer = self.producer({"acks": "all", **(settings or {})})
        producer.send(self.topic, b"first", key=b"first")
        return producer


class BatchTest(ViaBrokerTest):
    COUNT = 1000
    INVALID = 100, 500, 501, 999

    def produce_all(self, producer, **invalid):
        """Queues records while busd does not respond, so that most of them share a batch. Those in
        INVALID get the options `invalid`. Returns the name of the error or the offset of each."""
        results = []

        def on_delivery(error, message):
            results.append((message.value(), error.name if error else message.offset()))

        with self.bus.paused():
            for number in range(self.COUNT):
                options = {"key": b"k", "headers": {"n": b"%d" % number}}
                options.update(invalid if number in self.INVALID else {})
                producer.produce(self.topic, b"%d" % number, on_delivery=on_delivery, **options)

        self.assertEqual(producer.flush(), 0)
        self.assertEqual([int(value) for value, _ in results], list(range(self.COUNT)))
        return [result for _, result in results]

    def expect_only_invalid_to_fail(self, results, error):
        valid = [number for number in range(self.COUNT) if number not in self.INVALID]
        self.assertEqual([results[number] for number in self.INVALID], [error] * len(self.INVALID))
        self.assertEqual([results[number] for number in valid], list(range(1, len(valid) + 1)))

        stored = self.read(self.reader(), len(valid) + 1)[1:]
        self.assertEqual([int(message.value()) for message in stored], valid)
        self.assertEqual([int(dict(message.headers())["n"]) for message in stored], valid)

    def test_records_that_wait_share_a_batch(self):
        producer = self.open_producer()
        self.assertEqual(self.produce_all(producer), list(range(1, self.COUNT + 1)))
        self.assertLess(producer.counters()["batches"], self.COUNT / 5)

    def test_the_send_of_a_record_without_a_key_fails(self):
        self.topic = self.create_topic(config=COMPACTED)
        producer = self.open_producer()
        with self.raises("INVALID_RECORD", "every record needs a key"):
            producer.produce(self.topic, b"a")

        self.admin.alter_topic(self.topic, {"cleanup.policy": "delete"})
        producer.send(self.topic, b"b")
        self.assertEqual(self.values(), [b"first", b"b"])

    def test_a_record_fails_alone_after_its_topic_has_become_compacted(self):
        producer = self.open_producer()
        self.admin.alter_topic(self.topic, COMPACTED)
        self.expect_only_invalid_to_fail(self.produce_all(producer, key=None), "INVALID_RECORD")

    def test_a_record_fails_alone_for_its_timestamp(self):
        late_ms = int(time.time() * 1000) + 2 * HOUR_MS
        for settings in {}, {"acks": 1}, {"compression.type": "zstd"}, {"batch.size": 2000}:
            for limit, timestamp in ("before", 1), ("after", late_ms):
                with self.subTest(settings=settings, limit=limit):
                    config = {f"message.timestamp.{limit}.max.ms": HOUR_MS}
                    self.topic = self.create_topic(config=config)
                    results = self.produce_all(self.open_producer(settings), timestamp=timestamp)
                    self.expect_only_invalid_to_fail(results, "INVALID_TIMESTAMP")

    def test_a_lower_size_limit_fails_no_record_that_fits(self):
        producer = self.open_producer()
        self.admin.alter_topic(self.topic, {"max.message.bytes": 1000})
        with self.warns():
            self.assertEqual(self.produce_all(producer), list(range(1, self.COUNT + 1)))
