# SPDX-License-Identifier: Apache-2.0
"""Tests sending, delivery reports, errors and the use of a producer from several threads."""

import array
import itertools
import pickle
import re
import sys
import threading
import types
from unittest import mock

from support import TIMEOUT, BusTest, harness, in_thread, shmbus


class ProducerTest(BusTest):
    def test_send_keeps_every_field(self):
        self.topic = self.create_topic(3)
        headers = [("a", b"1"), ("a", None), ("é", b"")]
        producer = self.producer({"acks": "all", "linger.ms": 600000})
        sent = producer.send(self.topic, b"\0v", "ké", 2, timestamp=0, headers=headers)
        self.assertEqual(sent, shmbus.Delivery(partition=2, offset=0, timestamp=0))

        message = self.reader().poll(TIMEOUT)
        for each in (message, pickle.loads(pickle.dumps(message))):
            self.assertEqual(
                (each.topic(), each.partition(), each.offset(), each.timestamp(), each.error()),
                (self.topic, 2, 0, (shmbus.TIMESTAMP_CREATE_TIME, 0), None),
            )
            self.assertEqual((each.key(), each.value()), ("ké".encode(), b"\0v"))
            self.assertEqual(each.headers(), headers)

        self.assertEqual(
            producer.path(self.topic, 2).kind, "direct" if harness.DIRECT else "broker"
        )
        self.assertEqual((producer.partitions(self.topic), producer.counters()["records"]), (3, 1))

    def test_a_plain_record_takes_one_native_call(self):
        producer, calls = self.producer(), []
        producer.produce(self.topic, b"first")
        harness.until(lambda: len(producer) == 0, "the first record")

        def on_event(frame, event, function):
            if event == "c_call" and function.__self__ is producer._native:
                calls.append(function.__name__)

        sys.setprofile(on_event)
        try:
            producer.produce(self.topic, b"second", b"key")
        finally:
            sys.setprofile(None)

        self.assertEqual(len(calls), 1, calls)
        message = self.read(self.reader(), 2)[1]
        self.assertEqual((message.value(), message.key()), (b"second", b"key"))

    def test_a_record_after_plain_ones_keeps_each_option(self):
        self.topic = self.create_topic(2)
        producer, reports = self.producer(), []
        key = next(key for key in "abcdef" if producer.send(self.topic, key=key).partition == 0)
        reader = self.consumer()
        reader.assign([self.at(self.admin.watermarks(self.topic, n)[1], n) for n in (0, 1)])

        def produce(**options):
            producer.produce(self.topic, b"", key, **options)
            return reader.poll(TIMEOUT)

        self.assertEqual([produce().partition(), produce().partition()], [0, 0])
        self.assertEqual(produce(partition=1).partition(), 1)
        self.assertEqual(produce(timestamp=7).timestamp()[1], 7)
        self.assertEqual(produce(headers={"a": b"1"}).headers(), [("a", b"1")])
        produce(on_delivery=lambda error, message: reports.append(error))
        self.assertEqual((producer.flush(), reports), (0, [None]))

    def test_a_program_that_only_produces_logs_a_lost_record(self):
        producer = self.producer({"direct": "never"})
        producer.send(self.topic, b"first")
        self.admin.alter_topic(self.topic, {"max.message.bytes": 1000})

        with self.assertLogs("shmbus", "WARNING") as logs:
            producer.produce(self.topic, bytes(2000))
            harness.until(lambda: producer.produce(self.topic) or logs.output, "the warning")
        with self.raises("MESSAGE_TOO_LARGE"):
            producer.flush()

    def test_kinds_of_values(self):
        producer = self.producer()
        for value in (None, b"", "", bytearray(), array.array("B"), memoryview(b"abc")[1:]):
            producer.produce(self.topic, value, headers={"h": "x"})
        self.assertEqual(producer.flush(), 0)
        self.assertEqual(self.values(), [None, b"", b"", b"", b"", b"bc"])

    def test_a_partitioner_decides_for_every_way_to_send(self):
        def choose(topic, key, partitions):
            self.assertEqual((topic, partitions), (self.topic, 3))
            return 1 if key is None else int(key.decode())

        self.topic = self.create_topic(3)
        with shmbus.Producer(self.config(), partitioner=choose) as producer:
            self.assertEqual(producer.send(self.topic).partition, 1)
            self.assertEqual(producer.send(self.topic, key="2", partition=0).partition, 0)
            self.assertEqual(producer.loan(self.topic, 1, "2").commit().partition, 2)
            producer.produce(self.topic, key=bytearray(b"2"))
            producer.produce_many(self.topic, ["a"])

            for bad in "-1", "3", "no number":
                with self.assertRaises(ValueError) as caught:
                    producer.produce_many(self.topic, ["a", "b", "c"], ["2", bad, "2"])
                self.assertEqual(caught.exception.accepted, 1)

        self.assertEqual([self.admin.watermarks(self.topic, p)[1] for p in range(3)], [1, 2, 5])

    def test_keys_select_the_partitions_of_kafka(self):
        self.topic = self.create_topic(12)
        # The murmur2 hashes of these keys are in Kafka's UtilsTest.
        for key, hashed in ((b"21", -973932308), (b"foobar", -790332482), (b"abc", 479470107)):
            sent = self.producer().send(self.topic, key=key)
            self.assertEqual(sent.partition, (hashed & 0x7FFFFFFF) % 12)

    def test_callbacks_run_in_order_on_the_calling_thread(self):
        seen = []

        def on_delivery(error, message):
            seen.append((error, message.offset(), message.value(), threading.get_ident()))
            if message.offset() == 1:
                raise ZeroDivisionError
            if message.offset() == 2:
                producer.produce(self.topic, b"3")

        producer = self.producer({"acks": "all", "on_delivery": on_delivery})
        producer.produce(self.topic, b"0")
        self.assertEqual(producer.poll(TIMEOUT), 1)

        producer.produce(self.topic, b"1")
        producer.produce(self.topic, b"2")
        self.assertRaises(ZeroDivisionError, producer.flush)
        self.assertEqual(producer.flush(), 0)
        self.assertEqual(seen, [(None, n, b"%d" % n, threading.get_ident()) for n in range(4)])

    def test_a_callback_may_close_the_producer(self):
        producer = self.producer()
        producer.produce(self.topic, b"x", callback=lambda *_: producer.close())
        self.assertEqual(producer.flush(), 0)
        self.assertTrue(producer.closed)

    def test_produce_many_with_a_small_buffer(self):
        values = [b"%0200d" % n for n in range(5000)]
        with self.producer({"buffer.memory": "64k", "direct": "never"}) as producer:
            producer.produce_many(self.topic, iter(values), keys=values)

        messages = self.read(self.reader(), len(values))
        self.assertEqual([(m.key(), m.value()) for m in messages], list(zip(values, values)))

    def test_produce_many_reports_how_far_it_got(self):
        self.topic = self.create_topic(config={"max.message.bytes": 1000})
        with self.producer() as producer, self.raises("MESSAGE_TOO_LARGE") as caught:
            producer.produce_many(self.topic, [b"a", b"b", bytes(2000), b"c"])
        self.assertEqual(caught.exception.accepted, 2)
        self.assertEqual(self.values(), [b"a", b"b"])

    def test_the_advice_for_a_large_record_works(self):
        frame = bytes(1920 * 1080 * 3)

        def send(producer):
            producer.send(self.topic, frame)

        def lend(producer):
            producer.loan(self.topic, len(frame)).commit()

        def is_accepted():
            try:
                write(producer)
            except shmbus.Error as error:
                self.assertEqual(error.name, "RECORD_LIST_TOO_LARGE")
                return False
            return True

        cases = itertools.product((None, "4m"), ("auto", "never"), (send, lend))
        for memory, direct, write in cases:
            with self.subTest(memory=memory, direct=direct, write=write.__name__):
                config = {} if memory else {"segment.bytes": "1g"}  # the default, unlike here
                self.topic = self.create_topic(memory_bytes=memory, config=config)
                producer = self.producer({"direct": direct})
                with self.raises("MESSAGE_TOO_LARGE") as caught:
                    write(producer)

                text = str(caught.exception)
                advice = re.search(r"max.message.bytes to (\d+) .* memory.bytes to (\d+m)", text)
                if memory:
                    self.admin.alter_topic(self.topic, memory_bytes=advice[2])
                    harness.until(is_accepted, "the larger segment, which busd makes afterwards")
                else:
                    self.admin.alter_topic(self.topic, {"max.message.bytes": advice[1]})
                    write(producer)

                self.assertEqual([len(each) for each in self.values()], [len(frame)])
                self.admin.delete_topic(self.topic)

    def test_undelivered_records_are_reported(self):
        settings = {"direct": "never", "buffer.memory": "64k", "max.block.ms": 200}
        producer, errors = self.producer(settings), []
        harness.until(lambda: self.can_open(producer), "the topic")

        with self.bus.paused():
            producer.produce(self.topic, b"x", on_delivery=lambda error, _: errors.append(error))
            with self.raises("QUEUE_FULL", "buffer.memory"):
                for _ in range(1000):
                    producer.produce(self.topic, bytes(10000))
            self.assertEqual(producer.flush(0.01), len(producer))
            self.assertGreater(len(producer), 1)

            with self.raises("TIMED_OUT"):
                producer.close(0)
        self.assertEqual([error.code for error in errors], [shmbus.ErrorCode.TIMED_OUT])

    def can_open(self, producer):
        """Sends a record, which a short max.block.ms may prevent on a busy machine."""
        try:
            return producer.send(self.topic)
        except shmbus.Error:
            return None

    def test_errors_have_the_code_and_text_of_libbus(self):
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION", "absent") as caught:
            self.producer().send("absent")
        error = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((error.code, error.retriable), (3, True))

        with self.raises("INVALID_CONFIG", "linger.ms"):
            self.producer({"linger.ms": -5})
        with self.raises("DAEMON_UNAVAILABLE", "/absent.sock"):
            self.producer({"socket.path": "/absent.sock"})

    def test_wrong_arguments(self):
        producer = self.producer()
        wrong = [{"value": 1}, {"key": []}, {"partition": "0"}, {"timestamp": 1.5}, {"callback": 1}]
        for options in wrong + [{"headers": [(b"k", b"v")]}, {"headers": {"k": 1}}, {"headers": 1}]:
            with self.subTest(options), self.assertRaises(TypeError):
                producer.produce(self.topic, **options)

        self.assertRaises(TypeError, producer.produce, None)
        self.assertRaises(TypeError, producer.produce_many, self.topic, [b"", 1])
        self.assertRaises(TypeError, producer.produce_many, self.topic, "text")
        self.assertRaises(ValueError, producer.produce_many, self.topic, [b""], [])
        self.assertRaises(ValueError, producer.produce, "a\0b")
        self.assertRaises(OverflowError, producer.produce, self.topic, partition=1 << 40)
        self.assertRaises(BufferError, producer.produce, self.topic, memoryview(b"abcd")[::2])
        self.assertRaises(TypeError, self.producer, {"acks": None})

        self.assertEqual(self.values(), [])

    def test_closed_producer(self):
        producer = self.producer()
        producer.send(self.topic)
        producer.close()
        producer.close()

        for call in (producer.produce, producer.send, producer.partitions, producer.close_topic):
            with self.raises("WRONG_STATE", "the producer is closed"):
                call(self.topic)
        with self.raises("WRONG_STATE", "the producer is closed"):
            producer.flush()

    def test_deleted_topics_are_released(self):
        limits = {"TOPICS_BEFORE_RELEASE": 4, "RELEASE_STEP": 2}
        with mock.patch.multiple(shmbus._producer, **limits):
            producer = self.producer()
            existing = [self.create_topic() for _ in range(5)]
            for topic in existing:
                producer.produce(topic, b"x")

            for _ in range(10):
                topic = self.create_topic()
                producer.send(topic, b"x")
                self.admin.delete_topic(topic)

        self.assertLessEqual(set(existing), set(producer._native.topics()))
        self.assertLessEqual(len(producer._native.topics()), len(existing) + 2)

    def test_sending_while_another_thread_imports_asyncio(self):
        """A module is in sys.modules before its code has run."""
        producer = self.producer()
        with mock.patch.dict(sys.modules, {"asyncio.events": types.ModuleType("asyncio.events")}):
            producer.produce(self.topic, b"a", partition=0)
            producer.produce(self.topic, b"b", partition=0)
            producer.flush(TIMEOUT)
        self.assertEqual(self.values(), [b"a", b"b"])

    def test_threads_send_while_another_closes(self):
        producer, offsets = self.producer(), []

        def send():
            with self.raises("WRONG_STATE", "closed"):
                while True:
                    offsets.append(producer.send(self.topic, b"x").offset)
                    if len(offsets) % 50 == 0:
                        producer.close_topic(self.topic)

        senders = [in_thread(send) for _ in range(4)]
        harness.until(lambda: len(offsets) > 500 or any(s.done() for s in senders), "records")

        producer.close()
        for sender in senders:
            sender.result(TIMEOUT)
        self.assertEqual(sorted(offsets), list(range(len(self.values()))))
