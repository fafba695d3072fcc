# SPDX-License-Identifier: Apache-2.0
"""Transactions. tests/system/client/transactions.py has the failures of libbus itself."""

import asyncio
import sys

from support import SOURCE, TIMEOUT, BusTest, shmbus

COMMITTED = {"isolation.level": "read_committed", "enable.auto.commit": False}


class TransactionTest(BusTest):
    def setUp(self):
        super().setUp()
        self.out = self.create_topic()
        self.fill("a", "b", "c")
        self.writer = self.transactional()
        self.input = self.member(COMMITTED)

    def transactional(self):
        return self.producer({"acks": "all", "transactional.id": self.topic})

    def output(self, count):
        consumer = self.consumer(COMMITTED)
        consumer.assign([shmbus.TopicPartition(self.out)])
        return [message.value().decode() for message in self.read(consumer, count)]

    def committed(self):
        return self.input.committed([self.at()])[0].offset

    def test_an_exception_aborts_and_rewinds(self):
        self.read(self.input, 2)
        with self.assertRaises(KeyError), self.writer.transaction(self.input):
            self.writer.send(self.out, "written")
            self.writer.produce(self.out, "queued")
            raise KeyError

        errors = []

        def report(error, _):
            errors.append(error)

        with self.writer.transaction(self.input):
            for message in self.read(self.input, 3):
                self.writer.produce(self.out, message.value(), on_delivery=report)
        self.assertEqual((errors, self.output(3), self.committed()), ([None] * 3, [*"abc"], 3))

    def test_a_failed_commit_aborts_and_raises(self):
        with self.raises("TRANSACTION_ABORTABLE", "lost"), self.writer.transaction(self.input):
            self.writer.send(self.out, self.input.poll(TIMEOUT).value())
            self.input.unsubscribe()

        with self.writer.transaction(), self.writer.loan(self.out, 4) as loan:
            loan.value[:] = b"loan"
        self.assertEqual(self.output(1), ["loan"])

        self.transactional().init_transactions()
        with self.raises("PRODUCER_FENCED", "close the producer"), self.writer.transaction():
            self.writer.produce(self.out, "fenced")

    def test_a_new_producer_cannot_skip_the_input_of_a_fenced_one(self):
        successor = self.transactional()
        with self.raises("PRODUCER_FENCED"), self.writer.transaction(self.input):
            self.writer.send(self.out, self.input.poll(TIMEOUT).value())
            successor.init_transactions()

        for _ in range(2):
            with self.raises("WRONG_STATE", "must be closed"), successor.transaction(self.input):
                successor.send(self.out, self.input.poll(TIMEOUT).value())

        self.input.close()
        self.input = self.member(COMMITTED)
        for writer in (successor, self.transactional()):
            with writer.transaction(self.input):
                writer.send(self.out, self.input.poll(TIMEOUT).value())
        self.assertEqual((self.output(2), self.committed()), (["a", "b"], 2))

    def test_assigning_before_the_predecessor_is_fenced(self):
        def copy(writer, consumer):
            with writer.transaction(consumer):
                writer.send(self.out, consumer.poll(TIMEOUT).value())

        settings = {**COMMITTED, "group.id": self.out}
        old, new, replay = (self.consumer(settings) for _ in range(3))
        for consumer in (old, new):
            consumer.assign([shmbus.TopicPartition(self.topic)])
        for _ in range(2):
            copy(self.writer, old)

        successor = self.transactional()
        with self.raises("TRANSACTION_ABORTABLE", "earlier producer"):
            copy(successor, new)
        copy(successor, new)

        replay.assign([shmbus.TopicPartition(self.topic)])
        replay.seek(shmbus.TopicPartition(self.topic, 0, 1))
        copy(successor, replay)
        self.assertEqual(self.output(4), [*"abcb"])

    def test_the_methods_of_confluent_kafka(self):
        writer, group = self.writer, self.input.consumer_group_metadata()
        writer.init_transactions(TIMEOUT)
        self.read(self.input, 3)

        writer.begin_transaction()
        writer.send(self.out, "a")
        writer.send_offsets_to_transaction([self.at(1)], group)
        with self.bus.paused(), self.raises("TIMED_OUT", "retry"):
            writer.commit_transaction(0.01)
        writer.commit_transaction()

        writer.begin_transaction()
        writer.send_offsets_to_transaction(self.input.position(self.input.assignment()), group)
        writer.abort_transaction()

        self.assertEqual((self.output(1), self.committed()), (["a"], 1))
        self.assertEqual(self.input.poll(TIMEOUT).value(), b"b")
        standalone = self.reader({"group.id": self.topic, **COMMITTED})
        self.assertEqual(standalone.poll(TIMEOUT).value(), b"b")

    def test_a_commit_before_partitions_are_revoked(self):
        self.input.subscribe([self.topic], on_revoke=lambda *_: self.writer.commit_transaction())
        self.writer.begin_transaction(self.input)
        self.writer.produce(self.out, self.input.poll(TIMEOUT).value())

        self.input.unsubscribe()
        self.assertEqual((self.output(1), self.committed()), (["a"], 1))

    def test_asyncio(self):
        async def copy(fails):
            message = await self.input.poll_async(TIMEOUT)
            async with self.writer.transaction(self.input):
                await self.writer.send_async(self.out, message.value())
                if fails:
                    raise KeyError

        asyncio.run(copy(False))
        self.assertRaises(KeyError, asyncio.run, copy(True))
        asyncio.run(copy(False))
        asyncio.run(copy(False))
        self.assertEqual((self.output(3), self.committed()), ([*"abc"], 3))

    def test_the_example_survives_kills(self):
        self.topic, self.out = "words", "words.upper"
        self.admin.create_topic(self.topic, 1)
        self.admin.create_topic(self.out, 1)
        words = [f"word{i}" for i in range(3000)]
        self.fill(*words)

        command = [sys.executable, SOURCE / "examples/exactly_once/upper.py", "one"]
        for count in (1, 1500, len(words)):
            process = self.bus.spawn(command, "upper", env=self.environment())
            self.assertEqual(self.output(count), [word.upper() for word in words[:count]])
            process.kill()
