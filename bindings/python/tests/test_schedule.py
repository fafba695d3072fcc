# SPDX-License-Identifier: Apache-2.0
"""Scheduling and cancelling jobs. tests/system/daemon/later_topics.py has busd's rules."""

import asyncio
import datetime
import time

from support import TIMEOUT, BusTest, shmbus

FAR = 4102444800  # the year 2100, in seconds


class ScheduleTest(BusTest):
    def waiting(self, count):
        consumer = self.consumer({"isolation.level": "read_committed"})
        consumer.assign([shmbus.TopicPartition(f"{self.topic}.later")])
        return [(m.key().decode(), m.value(), m.headers()) for m in self.read(consumer, count)]

    def test_the_id_has_the_time_and_the_name(self):
        producer = self.producer({"direct": "require"})
        zone = datetime.timezone(datetime.timedelta(hours=2))
        for at in FAR, float(FAR), FAR * 1000, datetime.datetime(2100, 1, 1, 2, tzinfo=zone):
            self.assertEqual(producer.schedule(self.topic, at=at, name="a"), f"{FAR}000/a")
        self.assertEqual(producer.schedule(self.topic, at=FAR + 0.007, name="a"), f"{FAR}007/a")
        self.assertEqual(producer.schedule(self.topic, at=FAR + 0.0073, name="a"), f"{FAR}008/a")

        before = time.time()
        ids = [producer.schedule(self.topic, delay=d) for d in (3600, datetime.timedelta(hours=1))]
        times, names = zip(*(job_id.split("/") for job_id in ids))
        self.assertTrue(all(before <= int(ms) / 1000 - 3599.999 < time.time() + 1 for ms in times))
        self.assertNotEqual(*names)

    def test_a_job_is_a_record_and_its_cancellation_a_tombstone(self):
        producer = self.producer()

        async def use_coroutines():
            job_id = await producer.schedule_async(self.topic, "b", at=FAR, headers={"h": "2"})
            await producer.unschedule_async(self.topic, job_id)
            return job_id

        first = producer.schedule(self.topic, "a", at=FAR, headers={"h": "1"})
        producer.unschedule(self.topic, first)
        second = asyncio.run(use_coroutines())

        expected = [(first, b"a", [("h", b"1")]), (first, None, None)]
        expected += [(second, b"b", [("h", b"2")]), (second, None, None)]
        self.assertEqual(self.waiting(4), expected)

    def test_the_offsets_of_a_queue_have_the_count(self):
        self.admin.ensure_queue(self.topic)
        producer = self.producer()
        for count in 1, 2:
            producer.schedule(self.topic, at=FAR)
            deadline = time.monotonic() + TIMEOUT
            while (found := self.admin.group_offsets(self.topic)[0]).scheduled != count:
                self.assertLess(time.monotonic(), deadline, found)
            self.assertIs(found.has_more_scheduled, False)

    def test_mistakes_fail_at_the_call(self):
        producer = self.producer()
        for arguments in {}, {"delay": 1, "at": FAR}, {"at": "noon"}, {"delay": 1, "value": None}:
            with self.assertRaises(TypeError):
                producer.schedule(self.topic, **arguments)
        for arguments in {"at": -1}, {"at": FAR * 10**6}, {"delay": float("nan")}:
            with self.assertRaisesRegex(ValueError, "1970 and 9999"):
                producer.schedule(self.topic, **arguments)
        for at in 0, 3600, 20270301, 202703010800:
            with self.assertRaisesRegex(ValueError, "decades ago.*delay="):
                producer.schedule(self.topic, at=at)
        with self.assertRaisesRegex(ValueError, "needs a time zone"):
            producer.schedule(self.topic, at=datetime.datetime(2100, 1, 1))
        producer.unschedule(self.topic, "3600000/before the clock was set")

        for name in "", "a\n", "a" * 201:
            with self.raises("INVALID_RECORD", "name"):
                producer.schedule(self.topic, at=FAR, name=name)
        with self.raises("INVALID_RECORD", "UNIX_MILLISECONDS/NAME"):
            producer.unschedule(self.topic, "daily")
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION", "topic absent does not exist"):
            producer.schedule("absent", delay=1)

    def test_a_producer_outlasts_the_deletion_of_all_scheduled_jobs(self):
        producer = self.producer()
        producer.schedule(self.topic, "old", at=FAR)

        def use_coroutine(*arguments, **options):
            return asyncio.run(producer.schedule_async(*arguments, **options))

        for schedule in producer.schedule, use_coroutine:
            self.admin.delete_topic(f"{self.topic}.later")
            with self.warns():
                job_id = schedule(self.topic, "new", at=FAR)
            self.assertEqual(self.waiting(1), [(job_id, b"new", None)])

            self.admin.delete_topic(self.topic)
            self.admin.create_topic(self.topic, 1)
            with self.warns():
                schedule(self.topic, "newer", at=FAR)
        producer.flush()

    def test_a_later_topic_that_was_closed_with_work_left_is_created_again(self):
        later = f"{self.topic}.later"
        producer = self.producer({"acks": "all", "transactional.id": self.topic})
        producer.begin_transaction()  # which keeps libbus from freeing the closed topic
        producer.schedule(self.topic, "old", at=FAR)
        producer.flush()
        producer.close_topic(later)
        self.admin.delete_topic(later)

        producer.partitions(later)
        self.assertIn(later, self.admin.list_topics())
        producer.abort_transaction()

    def test_the_key_of_a_job_is_a_valid_id(self):
        self.admin.ensure_queue(self.topic)
        producer = self.producer({"acks": "all"})
        ids = [producer.schedule(self.topic, at=FAR, name=name) for name in "äöü"]

        producer.unschedule(self.topic, ids[0].encode())
        asyncio.run(producer.unschedule_async(self.topic, ids[1].encode()))
        self.admin.cancel_job(self.topic, ids[2].encode())
        self.assertEqual(self.waiting(6)[3:], [(each, None, None) for each in ids])

    def test_an_aborted_transaction_schedules_nothing(self):
        producer = self.producer({"acks": "all", "transactional.id": self.topic})
        with self.assertRaises(KeyError), producer.transaction():
            producer.schedule(self.topic, "aborted", at=FAR)
            raise KeyError

        with producer.transaction():
            job_id = producer.schedule(self.topic, "committed", at=FAR)
        self.assertEqual(self.waiting(1), [(job_id, b"committed", None)])
