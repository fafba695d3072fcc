# SPDX-License-Identifier: Apache-2.0
"""Tests what closing reports when the last commit or answer fails."""

from support import TIMEOUT, BusTest, shmbus

SETTINGS = {"auto.commit.interval.ms": "1h", "default.api.timeout.ms": 100}


class CloseTest(BusTest):
    def busy_member(self, settings=None):
        self.fill(b"a", b"b")
        member = self.member({**SETTINGS, **(settings or {})})
        self.assertTrue(member.poll(TIMEOUT) and member.poll(TIMEOUT))
        return member

    def test_a_failed_commit_is_raised(self):
        member = self.busy_member({"enable.auto.commit": True, "default.api.timeout.ms": "1h"})

        with self.bus.paused():
            for call in (member.commit, member.close):
                with self.raises("TIMED_OUT"):
                    call(timeout=0.01)
        self.assertTrue(member.closed)

    def test_an_asynchronous_commit_without_a_callback_counts(self):
        member = self.busy_member({"enable.auto.commit": False})
        with self.bus.paused(), self.raises("TIMED_OUT"), member:
            member.commit(asynchronous=True)

    def test_a_consumer_keeps_the_exception_in_flight(self):
        member = self.busy_member()
        with self.bus.paused(), self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError):
            with member:
                raise KeyError

    def test_a_producer_keeps_the_exception_in_flight(self):
        producer = self.producer({"linger.ms": "10m"})
        producer.produce(self.topic, b"a")
        self.admin.delete_topic(self.topic)

        with self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError), producer:
            raise KeyError

    def test_a_queue_keeps_the_exception_in_flight(self):
        self.fill(b"a")
        queue = shmbus.Queue(self.topic, config=self.config(SETTINGS))
        job = queue.poll(TIMEOUT)

        with self.bus.paused(), self.assertLogs("shmbus", "ERROR"), self.assertRaises(KeyError):
            with queue, job:
                raise KeyError

    def test_a_queue_that_has_recovered_closes_cleanly(self):
        self.fill(b"a")
        with shmbus.Queue(self.topic, config=self.config()) as queue:
            queue.poll(TIMEOUT).accept()
            self.fill(b"b")
            queue.poll(TIMEOUT).accept()

            self.bus.kill()
            self.bus.start()
            self.fill(b"c")
            queue.poll(TIMEOUT).accept()
