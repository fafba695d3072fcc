# SPDX-License-Identifier: Apache-2.0
"""Tests a forwarded socket that comes to lead to another bus. That bus must get nothing that was
meant for the first one, and the clients must go on with it."""

import asyncio
import contextlib
import logging
import pathlib
import random
import socket
import sys
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from support import SETTINGS, TIMEOUT, BusTest, harness, in_thread, shmbus  # noqa: E402

OTHER_BUS = "INCONSISTENT_CLUSTER_ID", "another bus"
FOR_EVER = 10 * TIMEOUT


class Relay:
    """Copies bytes between a path and a busd, as ssh does. It replaces any other listener."""

    def __init__(self, path, bus):
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(path))
        listener.listen()
        self.listener, self.ends, self.copiers = listener, [], []
        self.passes = lambda data: True  # a test may hold bytes back
        self.acceptor = threading.Thread(target=self._accept, args=(listener, bus), daemon=True)
        self.acceptor.start()

    def _accept(self, listener, bus):
        with listener, contextlib.suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.socket(socket.AF_UNIX)
                self.ends += near, far
                far.connect(str(bus.socket))
                for ends in (near, far), (far, near):
                    self.copiers.append(threading.Thread(target=self._copy, args=ends, daemon=True))
                    self.copiers[-1].start()

    def _copy(self, source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if self.passes(data):
                    sink.sendall(data)
        self._shut_down(sink)

    @staticmethod
    def _shut_down(end):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._shut_down(self.listener)
        self.acceptor.join()
        for end in self.ends:
            self._shut_down(end)
        for copier in self.copiers:
            copier.join()
        for end in self.ends:
            end.close()


def stored(bus, topic):
    uncommitted = "-X", "isolation.level=read_uncommitted"
    return bus.busctl("consume", "--exit", *uncommitted, topic).stdout.split()


class RestoredBusTest(unittest.TestCase):
    """The second bus is restored from a backup of the first, so its topics even have their ids."""

    raises = BusTest.raises

    def setUp(self):
        logging.disable(logging.ERROR)
        self.addCleanup(logging.disable, logging.NOTSET)

        self.first, self.second = self.new_bus(), self.new_bus()
        self.fill(self.first)
        self.start_second()

        self.path = self.first.directory / "robot.sock"
        self.relays = contextlib.ExitStack()
        self.addCleanup(self.relays.close)  # after the clients have closed
        self.forward(self.first)

    def new_bus(self, **settings):
        bus = harness.Bus(settings={**SETTINGS, **settings})
        self.addCleanup(bus.__exit__)
        return bus

    def fill(self, bus):
        bus.start()
        bus.busctl("topic", "create", "drive", "lights", "imu")
        bus.busctl("produce", "imu", stdin="1\n2\n")
        bus.busctl("queue", "create", "jobs")
        bus.busctl("produce", "jobs", stdin="job\n")
        bus.busctl("table", "create", "params")
        shmbus.Responder("arm", {"socket.path": bus.socket}).close()

    def start_second(self):
        backup = self.first.directory / "backup"
        self.first.busctl("backup", backup)
        self.second.busctl("restore", backup, self.second.data)
        self.second.start()

    def forward(self, bus):
        self.relay = Relay(self.path, bus)
        self.relays.callback(self.relay.close)

    def config(self, settings=None):
        patient = {"reconnect.backoff.max.ms": 200, "request.timeout.ms": int(TIMEOUT * 1000)}
        return {"socket.path": self.path, **patient, **(settings or {})}

    def opened(self, client):
        def close():
            with contextlib.suppress(shmbus.Error):  # it may report what the test has checked
                client.close()

        self.addCleanup(close)
        return client

    def disconnect(self, client):
        self.relay.close()
        harness.until(lambda: not client.connected, "the disconnect")

    def switch(self, client):
        self.disconnect(client)
        self.forward(self.second)
        harness.until(lambda: client.connected, "the second bus")

    def expect_failures(self, *coroutines):
        """Starts the coroutines, and then forwards the second bus, at which each must fail."""

        async def run():
            results = asyncio.gather(*coroutines, return_exceptions=True)
            asyncio.get_running_loop().call_soon(self.forward, self.second)
            return await results

        for result in asyncio.run(run()):
            self.assertEqual(getattr(result, "name", result), OTHER_BUS[0])

    def queue_records(self, settings=None):
        """Returns a producer without a connection, and the errors of its two waiting records."""
        producer, errors = self.opened(shmbus.Producer(self.config(settings))), []
        producer.send("drive", "hello")
        self.disconnect(producer)
        for value in "left", "right":
            producer.produce("drive", value, on_delivery=lambda e, _: errors.append(e and e.name))
        return producer, errors

    def test_records(self):
        for settings in {}, {"linger.ms": 600000, "delivery.timeout.ms": 900000}:
            with self.subTest(settings):
                producer, errors = self.queue_records(settings)
                self.forward(self.second)
                harness.until(lambda: producer.connected, "the second bus")

                producer.send("drive", "new")
                with contextlib.suppress(shmbus.Error):
                    producer.flush(TIMEOUT)
                self.assertEqual(errors, [OTHER_BUS[0]] * 2)
                self.assertEqual(set(stored(self.second, "drive")), {"new"})
                self.relay.close()
                self.forward(self.first)

    def test_split_batch(self):
        """The first bus rejects a batch for one record, and does not get its halves."""
        settings = {"linger.ms": 600000, "delivery.timeout.ms": 900000}
        producer, errors = self.opened(shmbus.Producer(self.config(settings))), []
        producer.send("drive", "hello")
        for value, key in ("left", "key"), ("right", None):
            producer.produce("drive", value, key, on_delivery=lambda e, _: errors.append(e))
        self.first.busctl("topic", "alter", "drive", "-c", "cleanup.policy=compact")

        copies, is_split = [], threading.Event()

        def passes(data):
            copies.append(data.count(b"left"))
            if sum(copies) > 1:
                is_split.set()
            return not is_split.is_set()

        self.relay.passes = passes
        producer.flush(0)
        self.assertTrue(is_split.wait(TIMEOUT))
        self.switch(producer)
        with contextlib.suppress(shmbus.Error):
            producer.flush(TIMEOUT)
        self.assertEqual([error is None for error in errors], [False, False])
        self.assertEqual(stored(self.second, "drive"), [])

    def test_same_bus(self):
        producer, errors = self.queue_records()
        self.first.stop()
        self.first.start()
        self.forward(self.first)
        producer.flush(TIMEOUT)
        self.assertEqual(errors, [None, None])
        self.assertEqual(stored(self.first, "drive"), ["hello", "left", "right"])

    def test_sends_that_wait_for_topic(self):
        producer = self.opened(shmbus.Producer(self.config()))
        self.disconnect(producer)
        self.expect_failed_sends(producer)

    def test_sends_that_wait_for_space(self):
        producer = self.opened(shmbus.Producer(self.config({"buffer.memory": 65536})))
        producer.send("drive", "hello")
        producer.partitions("lights")
        self.disconnect(producer)
        producer.produce("drive", "x" * 65536)
        self.expect_failed_sends(producer)

    def expect_failed_sends(self, producer):
        """The first send waits in libbus, and the others for the thread of the producer."""
        self.expect_failures(*(producer.send_async("lights", "on") for _ in range(3)))
        self.assertEqual(stored(self.second, "lights"), [])

    def test_table(self):
        table = self.opened(shmbus.Table("params", self.config()))
        table["speed"] = "1"
        self.disconnect(table)

        self.expect_failures(table.add_async("a"), table.add_async("b"), table.put_async("c", "1"))
        self.assertEqual(stored(self.second, "params"), [])
        self.assertEqual(table.add("count"), 1)

    def open_server(self, config):
        responder = self.opened(shmbus.Responder("arm", config))
        return responder, self.opened(shmbus.Queue("arm", config))

    def submit(self, requester, value):
        def attempt():
            with contextlib.suppress(shmbus.NoRespondersError):
                return requester.submit(value, timeout=FOR_EVER)

        return harness.until(attempt, "a server")

    def test_requests(self):
        _, first_queue = self.open_server({"socket.path": self.first.socket})
        responder, queue = self.open_server({"socket.path": self.second.socket})
        for each in first_queue, queue:
            each.poll(0)

        requester = self.opened(shmbus.Requester("arm", self.config()))
        delivered = self.submit(requester, "delivered")
        first_queue.poll(TIMEOUT).accept()
        self.disconnect(requester)
        waiting = self.submit(requester, "waiting")
        self.forward(self.second)
        for request in delivered, waiting:
            with self.raises(*OTHER_BUS):
                request.result(TIMEOUT)

        new = self.submit(requester, "new")
        with queue.poll(TIMEOUT) as job:
            responder.reply(job.message, job.value())
        self.assertEqual(new.result(TIMEOUT).value(), b"new")
        self.assertEqual(stored(self.second, "arm"), ["new"])

    def test_replies(self):
        """One reply waits for the connection, and another is sent only after the change."""
        responder, queue = self.open_server(self.config())
        queue.poll(0)
        private = {"socket.path": self.first.socket, "reply.topic": "arm.replies.own"}
        self.first.busctl("topic", "create", "arm.replies.own")
        requester = self.opened(shmbus.Requester("arm", private))
        requests = [self.submit(requester, "x") for _ in range(3)]
        early, waiting, late = (queue.poll(TIMEOUT) for _ in requests)
        responder.reply(early.message, "early")
        harness.until(lambda: any(request.done() for request in requests), "a reply")

        self.disconnect(responder)
        responder.reply(waiting.message, "waiting")
        self.forward(self.second)
        harness.until(lambda: responder.connected, "the second bus")
        for reply in responder.reply, responder.reply_error:
            with self.raises(*OTHER_BUS):
                reply(late.message, "late")

        with self.raises(*OTHER_BUS):
            responder.close()
        self.assertEqual(self.second.partitions("arm.replies")[0]["end_offset"], 0)

    def test_answers(self):
        queue = self.opened(shmbus.Queue("jobs", self.config()))
        job = queue.poll(TIMEOUT)
        self.disconnect(queue)
        self.forward(self.second)
        with self.raises("INVALID_RECORD_STATE", "lock"):
            job.accept()
            queue.commit(TIMEOUT)

        with queue.poll(TIMEOUT) as job:
            self.assertEqual(job.value(), b"job")

    def test_commits(self):
        settings = {"group.id": "viewer", "enable.auto.commit": False}
        consumer = self.opened(shmbus.Consumer(self.config(settings)))
        consumer.assign([shmbus.TopicPartition("imu", 0, 0)])
        message = consumer.poll(TIMEOUT)
        self.switch(consumer)
        for handled in message, None:
            with self.raises(*OTHER_BUS):
                consumer.commit(handled)
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION", "another bus"):
            while consumer.poll(TIMEOUT):
                pass
        self.assertLess(consumer.committed([shmbus.TopicPartition("imu", 0)])[0].offset, 0)

        consumer.assign([shmbus.TopicPartition("imu", 0, 0)])
        consumer.commit(consumer.poll(TIMEOUT))

    def test_transaction(self):
        producer = self.opened(shmbus.Producer(self.config({"transactional.id": "pilot"})))
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("drive", "left")
        self.switch(producer)
        with self.raises(*OTHER_BUS):
            producer.produce("drive", "right")
        with self.raises(*OTHER_BUS):
            producer.commit_transaction()
        producer.abort_transaction()

        with producer.transaction():
            producer.produce("drive", "new")
        self.assertEqual(stored(self.second, "drive"), ["new"])

    def test_locks(self):
        holder, waiter = (shmbus.Lock("arm", self.config(), ttl=600) for _ in range(2))
        holder.acquire()
        waiting = in_thread(waiter.acquire)
        with shmbus.AdminClient({"socket.path": self.first.socket}) as admin:
            harness.until(lambda: len(admin.describe_group("lock.arm").members) == 2, "a waiter")

        self.relay.close()
        self.forward(self.second)
        harness.until(lambda: not holder.held, "the loss of the lock")
        with self.raises("FENCED_MEMBER_EPOCH", "another bus"):
            holder.release()
        with self.raises(*OTHER_BUS):
            waiting.result(TIMEOUT)

        with holder:
            self.assertTrue(holder.held)

    def test_only_first_connection_breaks(self):
        """The other connections of a client still reach the first bus, and must leave it."""
        queue = self.opened(shmbus.Queue("jobs", self.config()))
        queue.poll(TIMEOUT).accept()
        queue.commit(TIMEOUT)

        first_connection = self.relay.ends[0]
        self.forward(self.second)
        first_connection.shutdown(socket.SHUT_RDWR)
        with queue.poll(TIMEOUT) as job:
            self.assertEqual(job.value(), b"job")

    def test_both_forwarded(self):
        """A client stays with the first bus while that is connected, also with new connections."""
        consumer = self.opened(shmbus.Consumer(self.config({"group.id": "viewer"})))
        self.forward(self.second)
        with self.raises("DAEMON_UNAVAILABLE", "another bus"):
            consumer.subscribe(["imu"])


class OtherClusterTest(RestoredBusTest):
    """The buses share only the names of their topics, and their clients look leaders up."""

    def new_bus(self):
        address = ".".join(str(random.randrange(2, 255)) for _ in range(3))
        return super().new_bus(**{"cluster.listener": f"127.{address}:9192"})

    def start_second(self):
        self.fill(self.second)
